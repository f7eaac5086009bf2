-- Claims due jobs for the free slots of each destination. Of each lane it starts at most one job, the lane's holder.
--
-- A lane is (destination, entity_key). Its holder is its running job, otherwise the lowest id with `holds_lane`, which
-- is true for unfinished jobs and for dead ones that block their lane.
--
-- Step by step:
--   due            locks the due rows in the given ranges.
--   holder         finds the holder of each lane that has a due row.
--   locked_holder  locks the holders and reads them again.
--   candidate      has the jobs that may start: due jobs without an entity key, and holders that are due.
--   ranked         says which of them fit into the free slots and bytes.
--   picked         has the jobs to start. If all candidates fit together, `ranked` is not executed.
--   started        makes these jobs running.
--   blocked        sets the due rows behind a holder to `blocked`, so that they leave the due index.
--   unblocked      makes the holders due anew that found no slot, if they were blocked or inherit a priority.
--   inherited      changes only the priority of a holder that runs, is dead or is not due.
--
-- A holder inherits the priority of a more urgent job that is blocked here. That job leaves the due index, so its lane
-- would otherwise wait behind all jobs of the holder's priority: now, or after a release or a failed attempt.
--
-- The holder's row lock is the lane's mutex. A settle takes it by updating the job that ran, a claim by SKIP LOCKED. If
-- the claim is first, the settle waits for its commit, and then the settle's second statement sees the jobs blocked
-- here. If the settle is first, the claim changes nothing in the lane, and the lane's due rows stay in the due index
-- for the next claim. So no job is stranded, which means left `blocked` with no holder whose settle would unblock it.
--
-- locks   due rows and holders, FOR UPDATE SKIP LOCKED, so a claim waits for no row. It can only wait for the unique
--         index job_running, if a lower id of the lane was committed late and another claim is starting the lane's
--         other job. lock_timeout ends that wait, and the caller tries again.
-- index   job_due, one range for each destination, priority, and first attempts or retries; job_running and job_lane to
--         find holders; then job_pkey by arrays. A join with the CTEs themselves would be planned as a scan of the
--         table, since the planner expects a LIMIT with a parameter to return a tenth of the rows.
-- order   run_at, id within a range; ranges in the order given. At most `retries_free` of the jobs started for a
--         destination are retries.
-- commit  waits for the disk if a job was started. That also writes the producer's commit, which may not have waited,
--         so no receiver sees an event that a crash then loses. And after a lost claim, the lane's next job could start
--         while the first request is still open.
--
-- Each UPDATE of a status writes every state column, though most have the right value already. PostgreSQL first applies
-- the update to the row version in the snapshot, which may be finished or running, and only then notices a newer one.
-- With these columns the first result is a valid row too, for a CHECK or a BEFORE trigger that a user has added.
--
-- Returns a row for each started job, and a row with a null id for each range that had due rows: the number of rows
-- `scanned`, and the last of them, after which the next claim can continue.
WITH settings AS MATERIALIZED (
    SELECT set_config('lock_timeout', '100ms', true), set_config('synchronous_commit', 'off', true)
),
range AS MATERIALIZED (
    SELECT r.*
      FROM settings,
           unnest(%(destinations)s::text[], %(priorities)s::smallint[], %(retries)s::boolean[], %(free)s::integer[],
                  %(retries_free)s::integer[], %(batch_sizes)s::integer[], %(after_run_at)s::timestamptz[],
                  %(after_id)s::bigint[], %(max_bytes)s::bigint[])
           WITH ORDINALITY AS r (destination, priority, retries, free, retries_free, batch_size, after_run_at, after_id,
                                 max_bytes, ordinal)
     WHERE NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = r.destination AND d.paused_at IS NOT NULL)
),
due AS MATERIALIZED (
    SELECT r.ordinal, r.priority, r.free, r.retries_free, r.max_bytes, j.*
      FROM range r
     CROSS JOIN LATERAL (
           SELECT d.id, d.destination, d.entity_key, d.run_at, d.attempts > 0 AS retry,
                  pg_column_size(d.payload) AS payload_bytes, pg_column_size(d.body) AS body_bytes
             FROM outbox.job d
            WHERE d.status = 'pending'
              AND d.destination = r.destination
              AND d.priority = r.priority
              AND (d.attempts > 0) = r.retries
              AND d.run_at <= now()
              AND (d.run_at, d.id) > (coalesce(r.after_run_at, '-infinity'), r.after_id)
            ORDER BY d.run_at, d.id
            LIMIT r.batch_size
              FOR UPDATE SKIP LOCKED
           ) j
),
lane AS MATERIALIZED (
    SELECT d.destination, d.entity_key, min(d.ordinal) AS ordinal, min(d.priority) AS priority, min(d.free) AS free,
           min(d.retries_free) AS retries_free, min(d.max_bytes) AS max_bytes,
           count(*) AS due_rows, min(d.id) AS due_id
      FROM due d
     WHERE d.entity_key IS NOT NULL
     GROUP BY d.destination, d.entity_key
),
holder AS MATERIALIZED (
    -- While vacuum is held back, a look-up passes a dead entry for each earlier job of the lane, unless it starts at
    -- the lane's end and finds a row there. So the look-ups `sole` and `r` read backwards, and each look-up runs only
    -- if it is needed.
    --
    -- With an equality instead of BETWEEN, a planner that misjudges the lane would walk job_pkey, and any planner would
    -- ignore the direction of the ORDER BY. Without both bounds, PostgreSQL would compare every further entry of the
    -- index page.
    SELECT l.*, r.id IS NOT NULL AS was_running,
           coalesce(sole.id, r.id,
                    (SELECT j.id
                       FROM outbox.job j
                      WHERE j.holds_lane AND j.destination = l.destination
                        AND j.entity_key BETWEEN l.entity_key AND l.entity_key
                      ORDER BY j.destination, j.entity_key, j.id
                      LIMIT 1)) AS id
      FROM lane l
      LEFT JOIN LATERAL (
           -- The due row, if the lane has no other job. With AND instead of CASE, the look-up would come first.
           SELECT l.due_id AS id
            WHERE CASE WHEN l.due_rows > 1 THEN false
                       ELSE (SELECT j.id
                               FROM outbox.job j
                              WHERE j.holds_lane AND j.destination = l.destination
                                AND j.entity_key BETWEEN l.entity_key AND l.entity_key AND j.id <> l.due_id
                              ORDER BY j.destination DESC, j.entity_key DESC, j.id DESC
                              LIMIT 1) IS NULL END
            LIMIT 1
           ) sole ON true
      LEFT JOIN LATERAL (
           SELECT j.id
             FROM outbox.job j
            WHERE sole.id IS NULL
              AND j.status = 'running' AND j.destination = l.destination
              AND j.entity_key BETWEEN l.entity_key AND l.entity_key
            ORDER BY j.destination DESC, j.entity_key DESC
            LIMIT 1
           ) r ON true
),
locked_holder AS MATERIALIZED (
    -- The lock returns the row as it is now, not as it is in the snapshot. A job that was the holder because it ran is
    -- the holder only while it runs: a lower id may have been committed since.
    SELECT h.ordinal, h.free, h.retries_free, h.max_bytes, j.*,
           j.status <> 'running' AND j.status <> 'dead' AND j.run_at <= now() AS can_run,
           CASE WHEN h.priority < j.priority THEN h.priority END AS inherits
      FROM holder h
     CROSS JOIN LATERAL (
           SELECT k.id, k.destination, k.entity_key, k.status, k.priority, k.run_at, k.attempts > 0 AS retry,
                  pg_column_size(k.payload) AS payload_bytes, pg_column_size(k.body) AS body_bytes
             FROM outbox.job k
            WHERE k.id = h.id
              AND k.holds_lane
              AND k.destination = h.destination
              AND k.entity_key = h.entity_key
              AND (k.status = 'running' OR NOT h.was_running)
              FOR UPDATE SKIP LOCKED
           ) j
),
candidate AS MATERIALIZED (
    SELECT c.*
      FROM (SELECT d.id, d.destination, d.ordinal, d.free, d.retries_free, d.max_bytes, d.run_at, d.retry,
                   coalesce(d.payload_bytes, d.body_bytes) AS bytes
              FROM due d
             WHERE d.entity_key IS NULL
             UNION ALL
            SELECT h.id, h.destination, h.ordinal, h.free, h.retries_free, h.max_bytes, h.run_at, h.retry,
                   coalesce(h.payload_bytes, h.body_bytes) AS bytes
              FROM locked_holder h
             WHERE h.can_run
           ) c
     -- A job whose payload was removed by hand cannot be sent. It stays due.
     WHERE c.bytes IS NOT NULL
),
ranked AS (
    SELECT c.id,
           c.allowed
           AND c.rank <= c.free
           -- One limit for each destination and one for all, so that no destination uses up the bytes of another.
           AND sum(c.bytes) FILTER (WHERE c.allowed AND c.rank <= c.free)
                   OVER (PARTITION BY c.destination ORDER BY c.ordinal, c.run_at, c.id) <= c.max_bytes
           AND sum(c.bytes) FILTER (WHERE c.allowed AND c.rank <= c.free)
                   OVER (ORDER BY c.ordinal, c.run_at, c.id) <= %(payload_bytes)s::bigint AS fits
      FROM (SELECT a.*, count(*) FILTER (WHERE a.allowed)
                            OVER (PARTITION BY a.destination ORDER BY a.ordinal, a.run_at, a.id) AS rank
              FROM (SELECT u.*, NOT u.retry OR row_number() OVER (PARTITION BY u.destination, u.retry
                                ORDER BY u.ordinal, u.run_at, u.id) <= u.retries_free AS allowed
                      FROM candidate u
                   ) a
           ) c
),
picked AS MATERIALIZED (
    SELECT CASE WHEN count(*) <= min(c.free)
                 AND count(*) FILTER (WHERE c.retry) <= min(c.retries_free)
                 AND sum(c.bytes) <= least(min(c.max_bytes), %(payload_bytes)s::bigint)
                THEN array_agg(c.id)
                ELSE ARRAY(SELECT r.id FROM ranked r WHERE r.fits)
           END AS ids
      FROM candidate c
),
batch AS MATERIALIZED (
    SELECT p.ids AS start_ids,
           ARRAY(SELECT d.id
                   FROM due d
                   JOIN locked_holder h ON h.destination = d.destination AND h.entity_key = d.entity_key
                  WHERE d.id <> h.id) AS block_ids,
           -- A blocked holder that finds no slot must become due: the jobs behind it are blocked here, so nothing else
           -- would bring its lane back into the due index. One that inherits enters another range. Both get a new
           -- `run_at`, since a reader that continues from a mark (relay/engine/vacuum) would miss an earlier one.
           ARRAY(SELECT h.id
                   FROM locked_holder h
                  WHERE (h.status = 'blocked' OR h.inherits IS NOT NULL) AND h.can_run
                    AND h.id <> ALL (p.ids)) AS unblock_ids,
           i.inherit_ids, i.priorities
      FROM picked p,
           -- The priorities by id. A look-up in an array or a CTE would read all of them for each row.
           (SELECT array_agg(h.id) FILTER (WHERE NOT h.can_run) AS inherit_ids,
                   jsonb_object_agg(h.id, h.inherits) AS priorities
              FROM locked_holder h
             WHERE h.inherits IS NOT NULL) i
),
started AS (
    UPDATE outbox.job j
       SET status = 'running',
           holds_lane = true,
           finished_at = NULL,
           locked_by = %(locked_by)s,
           locked_until = now() + %(lease_s)s::float8 * interval '1 s',
           priority = coalesce((b.priorities -> j.id::text)::smallint, j.priority),
           claims = j.claims + 1,
           attempts = j.attempts + 1
      FROM batch b
     WHERE j.id = ANY (b.start_ids)
    RETURNING \ir started_job.sql
),
durable AS MATERIALIZED (
    -- Makes this transaction's commit wait for the disk. Read in the last SELECT, since an unread CTE is not executed.
    SELECT set_config('synchronous_commit', 'on', true) AS setting
     WHERE EXISTS (SELECT FROM started)
),
blocked AS (
    UPDATE outbox.job j
       SET status = 'blocked', holds_lane = true, finished_at = NULL, locked_by = NULL, locked_until = NULL
      FROM batch b
     WHERE j.id = ANY (b.block_ids)
),
unblocked AS (
    UPDATE outbox.job j
       SET status = 'pending', run_at = now(), priority = coalesce((b.priorities -> j.id::text)::smallint, j.priority),
           holds_lane = true, finished_at = NULL, locked_by = NULL, locked_until = NULL
      FROM batch b
     WHERE j.id = ANY (b.unblock_ids)
),
inherited AS (
    UPDATE outbox.job j
       SET priority = (b.priorities -> j.id::text)::smallint
      FROM batch b
     WHERE j.id = ANY (b.inherit_ids)
)
SELECT s.*, NULL::text AS range_destination, NULL::smallint AS range_priority, NULL::boolean AS retries,
       NULL::integer AS scanned, NULL::timestamptz AS last_run_at, NULL::bigint AS last_id, NULL::text AS synchronous_commit
  FROM started s
 UNION ALL
SELECT no_job.*, r.destination, r.priority, r.retries, seen.scanned, seen.last_run_at, seen.last_id,
       (SELECT d.setting FROM durable d)
  FROM range r
  JOIN (SELECT d.ordinal, count(*)::integer AS scanned, max(d.run_at) AS last_run_at,
               (array_agg(d.id ORDER BY d.run_at DESC, d.id DESC))[1] AS last_id
          FROM due d
         GROUP BY d.ordinal
       ) seen ON seen.ordinal = r.ordinal
  LEFT JOIN started no_job ON false
