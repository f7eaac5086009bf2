-- Lowers the idle flag (idle.sql) if no replica is left to listen.
--
-- It follows leave.sql in a transaction of its own. In the same one, replicas that stop together would each see the row
-- of the other.
--
-- locks   none that lasts.
SELECT setval('outbox.idle', 0)
 WHERE NOT EXISTS (SELECT
                     FROM outbox.replica r
                    WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval)
