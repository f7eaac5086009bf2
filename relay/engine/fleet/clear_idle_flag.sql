-- Clears the idle flag (idle.sql) if no live replica remains, so that producers stop sending NOTIFY.
--
-- Runs after leave.sql, in a separate transaction. In a single transaction, two replicas that stop at the same time
-- would each still see the other's row, and neither would clear the flag.
--
-- locks   none held after the statement.
SELECT setval('outbox.idle', 0)
 WHERE NOT EXISTS (SELECT
                     FROM outbox.replica r
                    WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval)
