-- Claims the few jobs of one destination that became due on an idle system: the common case of claim.sql. It starts
-- due jobs without an entity key and due holders of lanes, at most `batch_size` in each of the destination's eight ranges
-- (four priorities, each with first attempts and retries), and changes no other row. The caller has a free slot for
-- each of them.
--
-- This second copy of the claim exists for the latency from commit to receiver, and is worth keeping only while it
-- saves a tenth of that. docs/design/scheduler.md has the measurement.
--
-- If there are more `due` rows than started jobs, or at least `batch_size`, claim.sql has to follow. A job behind the holder
-- of its lane stays due, as it does in claim.sql while another session has locked the holder. So the lane protocol is
-- the one described there.
--
-- locks   due rows, FOR UPDATE SKIP LOCKED. A holder that may start is one of them. It can only wait for the unique
--         index job_running, as claim.sql can.
-- index   job_due, one range for each priority, and first attempts or retries; job_running and job_lane to find
--         holders; then job_pkey by an array.
-- order   none, since all of them start.
-- commit  waits for the disk if a job was started; see claim.sql.
--
-- Returns a row for each started job, or one with a null id, each with the number of `due` rows.
WITH settings AS MATERIALIZED (
    SELECT set_config('lock_timeout', '100ms', true), set_config('synchronous_commit', 'off', true)
),
due AS MATERIALIZED (
    SELECT j.id, j.entity_key
      FROM settings,
           (VALUES (0::smallint, false), (0, true), (1, false), (1, true), (2, false), (2, true), (3, false), (3, true))
           AS r (priority, retries)
     CROSS JOIN LATERAL (
           SELECT d.id, d.entity_key
             FROM outbox.job d
            WHERE d.status = 'pending'
              AND d.destination = %(destination)s::text
              AND d.priority = r.priority
              AND (d.attempts > 0) = r.retries
              AND d.run_at <= now()
              AND num_nonnulls(d.payload, d.body) = 1
            ORDER BY d.run_at, d.id
            LIMIT %(batch_size)s::integer
              FOR UPDATE SKIP LOCKED
           ) j
     WHERE NOT EXISTS (SELECT
                         FROM outbox.destination p
                        WHERE p.name = %(destination)s::text AND p.paused_at IS NOT NULL)
),
started AS (
    UPDATE outbox.job j
       SET status = 'running',
           holds_lane = true,
           finished_at = NULL,
           locked_by = %(locked_by)s,
           locked_until = now() + %(lease_s)s::float8 * interval '1 s',
           claims = j.claims + 1,
           attempts = j.attempts + 1
     WHERE j.id = ANY (ARRAY(
           SELECT d.id
             FROM due d
            WHERE d.entity_key IS NULL
               OR d.id = coalesce(
                  (SELECT r.id
                     FROM outbox.job r
                    WHERE r.status = 'running' AND r.destination = %(destination)s::text AND r.entity_key = d.entity_key
                    LIMIT 1),
                  (SELECT h.id
                     FROM outbox.job h
                    WHERE h.holds_lane AND h.destination = %(destination)s::text
                      AND h.entity_key BETWEEN d.entity_key AND d.entity_key
                    ORDER BY h.destination, h.entity_key, h.id
                    LIMIT 1))))
    RETURNING \ir started_job.sql
)
SELECT s.*, n.due, CASE WHEN s.id IS NOT NULL THEN set_config('synchronous_commit', 'on', true) END
  FROM (SELECT count(*)::integer AS due FROM due) n
  LEFT JOIN started s ON true
