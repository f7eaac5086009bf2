-- Returns the endpoints in `names` that can receive jobs now, plus up to `probes` other endpoints whose probe is due.
--
-- Only one replica gets each probe (a test request to a failing endpoint): this statement postpones `probe_at` by
-- `lease_s`, and recording the probe's outcome then sets the time of the next probe. If no job is due, `probe_at`
-- becomes null, so that the endpoint costs nothing until a job is due. If the result column `sifts` is true, any
-- replica may also send new jobs between probes.
--
-- A name without a row belongs to a deleted endpoint, so a maintenance task is added to discard its remaining jobs.
--
-- `sifting` counts the endpoints for which `sifts` is true, up to 100. If there are many, the caller assumes a mass
-- failure and sends only probes. The count examines only the next 2,000 probes within 16 minutes, because such an
-- endpoint's next probe is at most 15 minutes away.
--
-- `default_range_only` means that all pending jobs are first attempts at the default priority. Computing it costs two
-- lookups, and lets the claim read one index range instead of eight (first attempts and retries of four priorities).
--
-- locks   the endpoints that are being probed, SKIP LOCKED.
-- index   endpoint_pkey; endpoint_probe; endpoint_chore_pkey; job_due.
-- commit  asynchronous, because a crash would only repeat a probe.
WITH settings AS MATERIALIZED (
    SELECT set_config('synchronous_commit', 'off', true)
),
named AS MATERIALIZED (
    SELECT n.name FROM settings, unnest(%(names)s::text[]) AS n (name)
     UNION
   (SELECT e.name
      FROM outbox.endpoint e
     WHERE e.probe_at <= now() AND e.key_id = ANY (%(key_ids)s::text[])
     ORDER BY e.probe_at
     LIMIT %(probes)s)
),
found AS MATERIALIZED (
    SELECT n.name, e.*
      FROM named n
      LEFT JOIN LATERAL (
           SELECT k.tenant, k.version, k.on_dead, k.filter::text, k.key_id, k.sealed, k.failures, k.probing,
                  (k.probing AND k.sifts_until > now()) IS TRUE AS sifts,
                  k.state = 'active' AND k.unsealed IS NULL AND k.fault IS NULL AS ready,
                  k.key_id = ANY (%(key_ids)s::text[]) AS readable
             FROM outbox.endpoint k
            WHERE k.name = n.name
            LIMIT 1
           ) e ON true
),
probe AS MATERIALIZED (
    SELECT f.name, p.probe_at, (f.ready AND outbox.first_run_at(f.name) <= now()) IS TRUE AS due
      FROM found f
     CROSS JOIN LATERAL (
           SELECT k.probe_at
             FROM outbox.endpoint k
            WHERE k.name = f.name AND k.version = f.version AND (k.probe_at > now()) IS NOT TRUE
              FOR UPDATE SKIP LOCKED
           ) p
     WHERE f.probing AND f.readable
),
moved AS (
    UPDATE outbox.endpoint e
       SET probe_at = (SELECT now() + %(lease_s)s::float8 * interval '1 s' FROM probe p WHERE p.name = e.name AND p.due)
     WHERE e.name = ANY (ARRAY(SELECT p.name FROM probe p WHERE p.due OR p.probe_at IS NOT NULL))
),
deleted AS (
    INSERT INTO outbox.endpoint_chore (name)
    SELECT f.name
      FROM found f
     WHERE f.tenant IS NULL AND (SELECT min(c.added_at) FROM outbox.endpoint_chore c WHERE c.name = f.name) IS NULL
        ON CONFLICT DO NOTHING
)
SELECT f.name, f.tenant, f.version, f.on_dead, f.filter, f.key_id, f.sealed, f.failures, f.probing,
       f.name IN (SELECT p.name FROM probe p WHERE p.due) AS has_probe, f.sifts,
       CASE WHEN f.sifts
            THEN (SELECT count(*)
                    FROM (SELECT
                            FROM (SELECT k.sifts_until
                                    FROM outbox.endpoint k
                                   WHERE k.probe_at <= now() + interval '16 min'
                                   ORDER BY k.probe_at
                                   LIMIT 2000) n
                           WHERE n.sifts_until > now()
                           LIMIT 100) s)
            ELSE 0 END AS sifting,
       ((SELECT j.priority = 1
           FROM outbox.job j
          WHERE j.status = 'pending' AND j.destination = f.name
          ORDER BY j.priority, (j.attempts > 0), j.run_at, j.id
          LIMIT 1)
        AND (SELECT j.priority = 1 AND j.attempts = 0
               FROM outbox.job j
              WHERE j.status = 'pending' AND j.destination = f.name
              ORDER BY j.priority DESC, (j.attempts > 0) DESC, j.run_at DESC, j.id DESC
              LIMIT 1)) IS TRUE AS default_range_only
  FROM found f
 WHERE f.ready AND (NOT f.probing OR f.sifts OR NOT f.readable OR f.name IN (SELECT p.name FROM probe p WHERE p.due))
