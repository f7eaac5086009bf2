-- Returns the open transactions that have written to a table or its partitions. `pid` is null for a prepared
-- transaction.
--
-- locks   none.
-- order   pid.
WITH RECURSIVE table_tree (id) AS (
    SELECT %(id)s::oid
     UNION ALL
    SELECT i.inhrelid FROM table_tree f JOIN pg_inherits i ON i.inhparent = f.id
)
SELECT DISTINCT l.virtualtransaction AS transaction, l.pid
  FROM pg_locks l
 WHERE l.locktype = 'relation' AND l.mode = 'RowExclusiveLock' AND l.granted
   AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
   AND l.relation IN (SELECT f.id FROM table_tree f)
 ORDER BY l.pid
