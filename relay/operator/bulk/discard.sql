-- Discards the given jobs if their status is in `statuses` (dead, or a waiting status), and writes audit log entries.
-- Returns the discarded jobs with their previous status.
--
-- Must run between lock_lanes.sql and settle_lanes.sql in one transaction. Locking only these rows could leave a lane
-- blocked forever: a transaction that settles the lane's holder (its current job) picks one of these jobs as the next
-- to unblock, and waits for its row lock. That transaction then finds the job discarded and unblocks nothing. Meanwhile
-- this transaction still sees the holder as running, so it unblocks nothing either. The same race affects a dead job
-- that blocks its lane, because a job with a lower id may have committed late and be running.
--
-- locks   the job rows, after the holders of their lanes. Waits for any claim that has locked a row, then rechecks the
--         status. Running jobs are skipped.
-- index   job_pkey.
-- order   id, as sorted by the caller. Jobs without an entity key are not covered by a lane lock, so they need a
--         consistent lock order.
WITH found AS MATERIALIZED (
    SELECT j.id, j.status
      FROM unnest(%(ids)s::bigint[], %(destinations)s::text[]) AS i (id, destination)
     CROSS JOIN LATERAL (
           SELECT k.id, k.status
             FROM outbox.job k
            WHERE k.id = i.id
              -- Skip a job that was routed in the meantime, because its new lane is not locked.
              AND k.destination IS NOT DISTINCT FROM i.destination
              -- Without IS TRUE, the planner may choose a partial index on these statuses and scan all of it.
              AND (k.status = ANY (%(statuses)s::text[])) IS TRUE
              FOR UPDATE
           ) j
),
discarded AS (
    UPDATE outbox.job j
       SET status = 'discarded',
           holds_lane = false,
           finished_at = now(),
           -- Clear the lease, because this statement's snapshot may still show the job as running; see claim.sql.
           locked_by = NULL,
           locked_until = NULL
     WHERE j.id = ANY (ARRAY(SELECT f.id FROM found f))
    RETURNING j.id, j.destination, j.entity_key
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT %(actor)s::text, %(verb)s::text, d.id, d.destination,
           jsonb_strip_nulls(jsonb_build_object('was', f.status, 'why', %(why)s::text))
      FROM discarded d
      JOIN found f ON f.id = d.id
)
SELECT d.id, d.destination, d.entity_key, f.status AS was FROM discarded d JOIN found f ON f.id = d.id
