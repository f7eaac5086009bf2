-- A table's full name, its owner, and how many rows PostgreSQL's statistics give it and its partitions.
--
-- locks   none. pg_partition_tree would wait for a migration of the table.
WITH RECURSIVE family (id) AS (
    SELECT %(id)s::oid
     UNION ALL
    SELECT i.inhrelid FROM family f JOIN pg_inherits i ON i.inhparent = f.id
)
SELECT c.oid AS id, c.oid::regclass::text AS name, pg_get_userbyid(c.relowner)::text AS owner,
       pg_has_role(c.relowner, 'USAGE') AS is_owned,
       (SELECT coalesce(sum(greatest(p.reltuples, 0)::bigint), 0)::bigint
          FROM family f
          JOIN pg_class p ON p.oid = f.id
         WHERE p.relkind = 'r' AND (p.oid = c.oid OR p.relispartition)
       ) AS estimated_rows
  FROM pg_class c
 WHERE c.oid = %(id)s::oid
