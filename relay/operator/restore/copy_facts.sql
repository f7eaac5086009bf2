-- Returns what `relay disarm-copy` needs to decide whether it may empty this database, and counts of what it would
-- delete. Each count stops at `cap`.
--
-- `sessions` lists the user and application name of other sessions. The relay's commands are excluded, because this
-- command itself uses several connections. These pg_stat_activity columns are visible to every role, and autovacuum is
-- excluded because it has no user. `referring` lists application tables with a foreign key into the outbox schema,
-- which would make TRUNCATE fail. `captures` lists the captured tables and the sources of query captures.
--
-- locks   none.
-- index   job_pkey. The other tables are read without an order.
SELECT current_database()::text AS database,
       has_table_privilege('outbox.job', 'TRUNCATE') AS permitted,
       ARRAY(SELECT DISTINCT a.usename || coalesce(' (' || nullif(a.application_name, '') || ')', '')
               FROM pg_stat_activity a
              WHERE a.datname = current_database() AND a.usename IS NOT NULL AND a.pid <> pg_backend_pid()
                AND a.application_name NOT IN ('relay admin', 'relay migrate')
              ORDER BY 1) AS sessions,
       ARRAY(SELECT DISTINCT k.conrelid::regclass::text
               FROM pg_constraint k
               JOIN pg_class c ON c.oid = k.confrelid
              WHERE c.relnamespace = 'outbox'::regnamespace AND c.relname NOT IN ('migration', 'operation')
              ORDER BY 1) AS referring,
       ARRAY(SELECT c.tbl::text FROM outbox.captures() c
              UNION
             SELECT format('%%I.%%I', s ->> 'schema', s ->> 'table')
               FROM outbox.query_capture q, jsonb_array_elements(q.definition -> 'sources') s
              WHERE q.removed_at IS NULL
              ORDER BY 1) AS captures,
       (SELECT count(*) FROM (SELECT FROM outbox.endpoint LIMIT %(cap)s) e) AS endpoints,
       (SELECT count(*) FROM (SELECT FROM outbox.job k ORDER BY k.id LIMIT %(cap)s) j) AS jobs,
       (SELECT count(*) FROM (SELECT FROM outbox.timer LIMIT %(cap)s) t) AS timers,
       (SELECT count(*) FROM (SELECT FROM outbox.portal_session LIMIT %(cap)s) p) AS portal_sessions,
       (SELECT count(*) FROM (SELECT FROM outbox.destination LIMIT %(cap)s) d) AS destinations
