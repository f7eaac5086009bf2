-- Cheap precheck of whether a sleeping database may have any problem to report. If not, the replica that periodically
-- checks the database skips the more expensive statements of `relay status`.
--
-- `topics` maps each configured destination to its topics, and `endpoint_topics` lists the configured endpoint topics.
-- `sends_deletes` is true if any destination sends DELETE requests, and `captures` lists the declared captures. The
-- other parameters are the minimum thresholds of the `table_aged` finding; see table_rules.py.
--
-- locks   none.
-- index   job_due, job_running, job_dead, job_unrouted, timer_due and timer_failed from one end; traffic_pkey. The
--         registry, outbox.last_success, outbox.topic, outbox.endpoint and outbox.capture_record are scanned.
SELECT row_security_active('outbox.job')
    OR EXISTS (SELECT FROM outbox.job j WHERE j.status = 'pending')
    OR EXISTS (SELECT FROM outbox.job j WHERE j.status = 'running')
    OR EXISTS (SELECT FROM outbox.job j WHERE j.status = 'dead')
    OR EXISTS (SELECT FROM outbox.job j WHERE j.status = 'unrouted')
    OR EXISTS (SELECT FROM outbox.timer t WHERE t.failed_at IS NULL AND t.run_at <= now())
    OR EXISTS (SELECT FROM outbox.timer t WHERE t.failed_at IS NOT NULL)
    OR EXISTS (SELECT
                 FROM outbox.destination d
                 FULL JOIN jsonb_each(%(topics)s::jsonb) AS c (name, topics) ON c.name = d.name
                WHERE d.paused_at IS NOT NULL OR d.failing OR d.failing_since IS NOT NULL
                   OR (d.name IS NOT NULL AND d.retired_at IS NULL) <> (c.name IS NOT NULL)
                   OR NOT to_jsonb(d.topics) @> c.topics)
    OR EXISTS (SELECT
                 FROM outbox.last_success page
                 JOIN outbox.last_success plain ON plain.destination = page.destination AND NOT plain.is_web_page
                WHERE page.is_web_page AND page.sent_at > plain.sent_at)
    OR NOT %(endpoint_topics)s::text[] <@ ARRAY(SELECT t.name FROM outbox.topic t WHERE t.routed)
    OR EXISTS (SELECT FROM outbox.endpoint e WHERE e.failing_since IS NOT NULL)
    OR EXISTS (SELECT FROM outbox.traffic t WHERE t.step = 'minute' AND t.at > now() - interval '1 h' AND t.expired > 0)
    OR EXISTS (SELECT FROM outbox.visit v WHERE v.findings <> '{}')
    OR \ir read_only_default.sql
    OR \ir any_capture_broken.sql
    OR EXISTS (SELECT FROM outbox.query_captures() q WHERE q.is_held OR q.oldest_note_at IS NOT NULL)
    OR \ir any_capture_unapplied.sql
    OR EXISTS (SELECT FROM outbox.capture_record r WHERE r.missed_at IS NOT NULL AND r.removed_at IS NULL)
    OR %(sends_deletes)s::boolean
       AND EXISTS (SELECT FROM outbox.captures() c WHERE outbox.capture_truncated_at(c.topic) IS NOT NULL)
    OR EXISTS (SELECT
                 FROM pg_class c
                WHERE c.oid = 'outbox.job'::regclass
                  AND (age(c.relfrozenxid) >= %(age)s::integer
                       OR (SELECT age(t.relfrozenxid) FROM pg_class t WHERE t.oid = c.reltoastrelid) >= %(age)s::integer
                       -- Read the statistics only for a large table, because PostgreSQL 14 blocks until its statistics
                       -- collector responds.
                       OR CASE WHEN pg_relation_size(c.oid) >= %(dead_rows)s::bigint
                               THEN pg_stat_get_dead_tuples(c.oid) >= %(dead_rows)s::bigint END
                       OR pg_indexes_size(c.oid)
                          >= greatest(%(index_bytes)s::bigint, c.reltuples * %(bytes_per_row)s::integer)))
