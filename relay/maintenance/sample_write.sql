-- Replaces the latest sample, and deletes old rows of outbox.traffic.
--
-- locks   the rows. They are uncontended, because the caller holds the advisory lock from sample_lock.sql.
-- index   sample_pkey; traffic_pkey.
WITH deleted AS (
    DELETE FROM outbox.traffic t
     USING (VALUES ('minute', interval '2 h'), ('hour', interval '8 d')) AS k (step, age)
     WHERE t.step = k.step AND t.at < now() - k.age
)
INSERT INTO outbox.sample (latest, taken_at, taken_by, gauges, mark)
VALUES (true, now(), %(locked_by)s, %(gauges)s, %(mark)s::jsonb)
    ON CONFLICT (latest) DO UPDATE
       SET taken_at = excluded.taken_at, taken_by = excluded.taken_by, gauges = excluded.gauges, mark = excluded.mark
