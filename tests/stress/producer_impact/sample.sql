-- Takes one sample of the relay's sessions, and of the application's sessions that are blocked by other roles.
--
-- pg_locks is read only once, so that waiters and holders are consistent. pg_blocking_pids alone would also return
-- sessions that are merely ahead in the lock queue.
WITH locks AS MATERIALIZED (
    SELECT l.*, (l.locktype, l.database, l.relation, l.page, l.tuple, l.virtualxid, l.transactionid, l.classid, l.objid,
                 l.objsubid)::text AS tag,
           l.locktype = 'object' AND l.classid = 'pg_database'::regclass AND l.objid = 0 AS of_notify
      FROM pg_locks l
),
sessions AS MATERIALIZED (
    SELECT a.*, coalesce(nullif(a.application_name, ''), a.backend_type) AS name,
           a.application_name LIKE 'relay%' AS of_relay
      FROM pg_stat_activity a
     WHERE a.datname = current_database()
),
-- Idle sessions are excluded: they read a NOTIFY in a transaction that appears to date from their last statement.
oldest AS (
    SELECT extract(epoch FROM clock_timestamp() - s.xact_start)::float8 AS age_s,
           concat_ws(', ', s.name, s.wait_event, left(split_part(s.query, E'\n', 1), 60)) AS doing
      FROM sessions s
     WHERE s.of_relay AND s.state <> 'idle' AND s.xact_start IS NOT NULL
     ORDER BY s.xact_start
     LIMIT 1
)
SELECT ARRAY(SELECT DISTINCT ARRAY[waiter.name, CASE WHEN w.of_notify THEN 'notify' ELSE w.locktype END, holder.name]
               FROM locks w
               JOIN locks h ON h.tag = w.tag AND h.granted
               JOIN sessions waiter ON waiter.pid = w.pid
               JOIN sessions holder ON holder.pid = h.pid
              WHERE NOT w.granted AND waiter.usename = 'shop' AND holder.usename IS DISTINCT FROM 'shop'
                AND h.pid = ANY (pg_blocking_pids(w.pid))) AS waits,
       -- The triggers read outbox.idle before their NOTIFY, and the lock on that sequence lasts until the commit.
       (SELECT CASE WHEN bool_or(t.relation = 'outbox.idle'::regclass) THEN 'trigger'
                    WHEN count(*) > 0 THEN 'change' END
          FROM locks n
          JOIN sessions s ON s.pid = n.pid AND s.of_relay
          JOIN locks t ON t.virtualtransaction = n.virtualtransaction AND t.mode = 'RowExclusiveLock'
         WHERE n.of_notify AND n.granted) AS slow_notify,
       (SELECT count(*) FROM sessions s WHERE s.of_relay AND s.backend_type = 'client backend') AS connections,
       coalesce((SELECT o.age_s FROM oldest o), 0) AS oldest_s,
       (SELECT o.doing FROM oldest o) AS oldest_doing
