-- Limits the next statement of this transaction. A function cannot set the timeout of the statement that calls it.
--
-- locks   none.
SELECT set_config('statement_timeout', %(timeout_ms)s::integer::text, true)
