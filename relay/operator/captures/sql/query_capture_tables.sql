-- Returns the tables on which a change to a query capture creates triggers, or drops them (`is_exclusive`).
-- `definition` is null for a removal.
--
-- locks   none.
-- order   none.
WITH needed AS MATERIALIZED (SELECT * FROM outbox.query_triggers(%(name)s::text, %(definition)s::jsonb))
SELECT n.nspname::text AS schema_name, c.relname::text AS table_name, bool_or(w.is_exclusive) AS is_exclusive
  FROM (SELECT g.tbl::oid, false FROM needed g WHERE NOT g.is_working
         UNION ALL
        SELECT t.tgrelid, true
          FROM pg_trigger t
         WHERE starts_with(t.tgname, 'outbox_note_' || outbox.query_hash(%(name)s::text))
           AND t.tgname NOT IN (SELECT g.trigger_name::name FROM needed g)) AS w (id, is_exclusive)
  JOIN pg_class c ON c.oid = w.id AND c.relkind <> 'f' AND outbox.owns_table(c.oid)
  JOIN pg_namespace n ON n.oid = c.relnamespace
 GROUP BY n.nspname, c.relname
