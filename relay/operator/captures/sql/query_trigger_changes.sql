-- Returns the triggers that a query capture has to drop or create, with one row per source. `definition` is null for a
-- removal. `target` is the trigger function to drop, or the source that needs triggers. `schemas` and `names` are the
-- tables to lock, which can include partitions, or a source under a new name.
--
-- locks   none.
-- order   drops first, then target.
WITH needed AS MATERIALIZED (SELECT * FROM outbox.query_triggers(%(name)s::text, %(definition)s::jsonb))
SELECT w.is_drop, w.target, array_agg(n.nspname::text) AS schemas, array_agg(c.relname::text) AS names
  FROM (SELECT false, g.source COLLATE "C", g.tbl::oid FROM needed g WHERE NOT g.is_working
         UNION
        SELECT true, f.proname::text, t.tgrelid
          FROM pg_trigger t
          JOIN pg_proc f ON f.oid = t.tgfoid AND f.pronamespace = to_regnamespace('outbox_capture')
         WHERE starts_with(f.proname, 'note_' || outbox.query_hash(%(name)s::text))
           AND f.proname NOT IN (SELECT g.function_name::name FROM needed g)) AS w (is_drop, target, id)
  JOIN pg_class c ON c.oid = w.id AND c.relkind <> 'f' AND outbox.owns_table(c.oid)
  JOIN pg_namespace n ON n.oid = c.relnamespace
 GROUP BY w.is_drop, w.target
 ORDER BY w.is_drop DESC, w.target
