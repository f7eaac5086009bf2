-- Returns a table's qualified name, its owner, and its estimated row count, including partitions.
--
-- locks   none. pg_partition_tree is avoided, because it would wait for a migration that has locked the table.
WITH RECURSIVE table_tree (id) AS (
    SELECT %(id)s::oid
     UNION ALL
    SELECT i.inhrelid FROM table_tree f JOIN pg_inherits i ON i.inhparent = f.id
)
SELECT c.oid AS id, c.oid::regclass::text AS name, pg_get_userbyid(c.relowner)::text AS owner,
       pg_has_role(c.relowner, 'USAGE') AS is_owned,
       (SELECT coalesce(sum(greatest(p.reltuples, 0)::bigint), 0)::bigint
          FROM table_tree f
          JOIN pg_class p ON p.oid = f.id
         WHERE p.relkind = 'r' AND (p.oid = c.oid OR p.relispartition)
       ) AS estimated_rows
  FROM pg_class c
 WHERE c.oid = %(id)s::oid
