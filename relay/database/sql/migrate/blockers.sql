-- Lists the sessions that block a migration: those that block backend `pid`, and the holder of the advisory lock in
-- migration_lock.sql. The migration's own pids, passed in `ours`, are excluded. A prepared transaction has pid 0.
--
-- locks   none.
-- order   pid.
SELECT DISTINCT b.pid, a.usename::text AS user, a.application_name, a.xact_start,
       coalesce(a.backend_type, 'prepared transaction') AS kind
  FROM (SELECT unnest(pg_blocking_pids(%(pid)s)) AS pid
         UNION ALL
        SELECT l.pid
          FROM pg_locks l
          JOIN pg_database d ON d.oid = l.database
         WHERE d.datname = current_database() AND l.locktype = 'advisory' AND l.granted AND l.objsubid = 1
           AND l.classid::bigint << 32 | l.objid::bigint = 122550254464888) b
  LEFT JOIN pg_stat_activity a ON a.pid = b.pid
 WHERE b.pid <> ALL (%(ours)s)
 ORDER BY b.pid
