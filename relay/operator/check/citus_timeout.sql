-- How long Citus waits for a node in this transaction. Its default is as long as the relay's statement_timeout.
SELECT set_config('citus.node_connection_timeout', %(timeout)s, true)
