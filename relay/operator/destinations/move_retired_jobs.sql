-- Moves up to `batch_size` undelivered jobs, and as many timers, from `source` to `target`, and returns their number.
-- Registers `target` as retired if it is unknown. Does nothing unless `source` is retired, because a concurrent sync may
-- have given that name to its new receiver.
--
-- A running job returns to the queue, because `target` may have a running job of the same entity.
--
-- locks   the jobs and timers, after registry_lock.sql.
-- index   job_lane, job_due, job_running and job_dead, then job_pkey. outbox.timer is scanned.
-- order   each lane by position, so that `target` never has a job without the earlier jobs of its entity.
WITH retired AS MATERIALIZED (
    SELECT d.on_dead FROM outbox.destination d WHERE d.name = %(source)s AND d.retired_at IS NOT NULL
),
-- No job after this one in job_lane can be among the first `batch_size` by position.
boundary AS MATERIALIZED (
    (SELECT j.entity_key, j.id FROM outbox.job j
      WHERE j.destination = %(source)s AND j.holds_lane AND j.entity_key IS NOT NULL AND j.relay_sequence IS NULL
      ORDER BY j.entity_key, j.id OFFSET %(batch_size)s LIMIT 1)
     UNION ALL
    (SELECT j.entity_key, j.id FROM outbox.job j
      WHERE j.destination = %(source)s AND j.holds_lane AND j.entity_key IS NOT NULL
      ORDER BY j.entity_key DESC, j.id DESC LIMIT 1)
     LIMIT 1
),
in_lanes AS MATERIALIZED (
    SELECT j.id, j.entity_key, outbox.position_of(j) AS position FROM outbox.job j
     WHERE j.destination = %(source)s AND j.holds_lane AND j.entity_key IS NOT NULL
       AND (j.entity_key, j.id) <= ((SELECT b.entity_key FROM boundary b), (SELECT b.id FROM boundary b))
     ORDER BY j.entity_key, j.id
),
found AS MATERIALIZED (
    (SELECT l.id FROM in_lanes l ORDER BY l.entity_key, l.position LIMIT %(batch_size)s)
     UNION ALL
    (SELECT j.id FROM outbox.job j
      WHERE j.destination = %(source)s AND j.status = 'pending' AND (j.holds_lane AND j.entity_key IS NOT NULL) IS FALSE
      ORDER BY j.priority, j.attempts > 0, j.run_at, j.id LIMIT %(batch_size)s)
     UNION ALL
    (SELECT j.id FROM outbox.job j
      WHERE j.destination = %(source)s AND j.status = 'running' AND (j.holds_lane AND j.entity_key IS NOT NULL) IS FALSE)
     UNION ALL
    (SELECT j.id FROM outbox.job j
      WHERE j.destination = %(source)s AND j.status = 'dead' AND (j.holds_lane AND j.entity_key IS NOT NULL) IS FALSE
      ORDER BY j.id LIMIT %(batch_size)s)
     LIMIT %(batch_size)s
),
jobs AS (
    UPDATE outbox.job j
       SET destination = %(target)s,
           status = CASE j.status WHEN 'running' THEN 'pending' ELSE j.status END,
           locked_by = CASE WHEN j.status <> 'running' THEN j.locked_by END,
           locked_until = NULL
     WHERE j.id = ANY (ARRAY(SELECT f.id FROM found f)) AND EXISTS (SELECT FROM retired)
    RETURNING j.id
),
timers AS (
    UPDATE outbox.timer t
       SET destination = %(target)s
     WHERE t.ctid = ANY (ARRAY(SELECT k.ctid FROM outbox.timer k WHERE k.destination = %(source)s LIMIT %(batch_size)s))
       AND EXISTS (SELECT FROM retired)
    RETURNING t.name
),
moved AS MATERIALIZED (
    SELECT (SELECT count(*) FROM jobs) + (SELECT count(*) FROM timers) AS jobs
),
registered AS (
    INSERT INTO outbox.destination (name, on_dead, retired_at)
    SELECT %(target)s, r.on_dead, now() FROM retired r, moved m WHERE m.jobs > 0
        ON CONFLICT (name) DO NOTHING
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    SELECT %(actor)s::text, 'move', %(source)s, jsonb_build_object('to', %(target)s::text, 'jobs', m.jobs)
      FROM moved m
     WHERE m.jobs > 0
)
SELECT m.jobs FROM moved m
