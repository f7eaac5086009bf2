-- Deletes this replica's row when it stops, so that the others take over its share of the limits at once.
--
-- With `idle` it also lowers the idle flag (idle.sql) if this was the last replica, since nobody listens any more.
--
-- locks   the row.
-- index   replica_pkey.
WITH gone AS (
    DELETE FROM outbox.replica r WHERE r.name = %(name)s
)
SELECT setval('outbox.idle', 0)
 WHERE %(idle)s::boolean
   AND NOT EXISTS (SELECT FROM outbox.replica r WHERE r.name <> %(name)s AND r.seen_at > now() - interval '15 s')
