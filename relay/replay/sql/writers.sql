-- The open transactions that may be starting a job: claims and settles both read and write outbox.job. Producers only
-- write that table, and may keep their transactions open for long.
--
-- A statement locks its tables before it takes its snapshot. So a transaction that is not listed here sees everything
-- that was committed before.
--
-- locks   none.
SELECT l.virtualtransaction
  FROM pg_locks l
 WHERE l.locktype = 'relation'
   AND l.relation = 'outbox.job'::regclass
   AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
   AND l.pid <> pg_backend_pid()
 GROUP BY l.virtualtransaction
HAVING bool_or(l.mode = 'RowExclusiveLock') AND bool_or(l.mode IN ('AccessShareLock', 'RowShareLock'))
