-- Sets the Citus node connection timeout for this transaction. The default is as long as the relay's statement_timeout,
-- so an unreachable node would fail the whole statement.
SELECT set_config('citus.node_connection_timeout', %(timeout)s, true)
