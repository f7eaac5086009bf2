-- Lists the other open transactions in this database, including prepared transactions, and the session of each.
--
-- locks   none.
SELECT l.virtualtransaction AS id, format('pid %%s, user %%s, %%s', a.pid, a.usename, a.application_name) AS session,
       false AS prepared
  FROM pg_locks l
  JOIN pg_stat_activity a ON a.pid = l.pid
 WHERE l.locktype = 'virtualxid' AND l.mode = 'ExclusiveLock' AND l.granted
   AND a.datname = current_database()
   AND a.usesysid IS NOT NULL -- background processes insert no jobs
   AND l.pid <> pg_backend_pid()
 UNION ALL
SELECT p.transaction::text, 'prepared transaction ' || p.gid, true
  FROM pg_prepared_xacts p
 WHERE p.database = current_database()
