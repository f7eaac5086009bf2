-- Names the tables for capture_lock.sql, because a DO block cannot have parameters. Their partitions and other children
-- are listed too, so that each lock is requested separately.
--
-- locks   none. pg_partition_tree is avoided, because it would wait for a migration that has locked a table.
WITH RECURSIVE target (id, is_exclusive, depth) AS (
    SELECT c.oid, w.is_exclusive, 0
      FROM unnest(%(schemas)s::text[], %(names)s::text[], %(exclusive)s::boolean[]) AS w (schema, name, is_exclusive)
      JOIN pg_namespace n ON n.nspname = w.schema::name
      JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = w.name::name
     UNION ALL
    SELECT c.oid, t.is_exclusive, t.depth + 1
      FROM target t
      JOIN pg_inherits i ON i.inhparent = t.id
      JOIN pg_class c ON c.oid = i.inhrelid AND c.relkind <> 'f'
     WHERE has_table_privilege(c.oid, 'UPDATE')
)
SELECT set_config('outbox.lock_statements',
                  ARRAY(SELECT format('LOCK TABLE ONLY %%s IN %%s EXCLUSIVE MODE', t.id::regclass,
                                      CASE WHEN bool_or(t.is_exclusive) THEN 'ACCESS' ELSE 'SHARE ROW' END)
                          FROM target t
                         GROUP BY t.id
                         ORDER BY max(t.depth), t.id)::text,
                  true)
