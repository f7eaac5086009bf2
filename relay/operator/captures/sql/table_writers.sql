-- The open transactions that have written a table or one of its partitions. A prepared one has no process.
--
-- locks   none.
-- order   pid.
WITH RECURSIVE family (id) AS (
    SELECT %(id)s::oid
     UNION ALL
    SELECT i.inhrelid FROM family f JOIN pg_inherits i ON i.inhparent = f.id
)
SELECT DISTINCT l.virtualtransaction AS transaction, l.pid
  FROM pg_locks l
 WHERE l.locktype = 'relation' AND l.mode = 'RowExclusiveLock' AND l.granted
   AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
   AND l.relation IN (SELECT f.id FROM family f)
 ORDER BY l.pid
