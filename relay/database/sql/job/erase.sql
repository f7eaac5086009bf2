-- Erases the body, headers and entity key of finished jobs, and records the operations without them. With `discard` also
-- of jobs that wait or are dead. erase_attempts.sql follows in the same transaction.
--
-- Every erased job is `discarded` afterwards, also a delivered one. Without a `discard_reason` such a job is never
-- sent again, so no receiver gets the empty body.
--
-- Runs between lock_lanes.sql and settle_lanes.sql in one transaction, for the reason in discard.sql.
--
-- locks   the rows, after their lanes' holders. It waits for a claim that has a row locked, and then checks the status
--         again. Running jobs are left alone.
-- index   job_pkey.
-- order   id, as given: jobs without an entity key have no holder that is locked already.
WITH found AS MATERIALIZED (
    SELECT j.id, j.status
      FROM unnest(%(ids)s::bigint[], %(destinations)s::text[]) AS i (id, destination)
     CROSS JOIN LATERAL (
           SELECT k.id, k.status
             FROM outbox.job k
            WHERE k.id = i.id
              -- A job that was routed meanwhile has a lane that is not locked.
              AND k.destination IS NOT DISTINCT FROM i.destination
              AND (k.status IN ('done', 'discarded') OR (%(discard)s::boolean AND k.status <> 'running'))
              FOR UPDATE
           ) j
),
erased AS (
    UPDATE outbox.job j
       SET status = 'discarded',
           holds_lane = false,
           finished_at = CASE WHEN j.status IN ('done', 'discarded') THEN j.finished_at ELSE now() END,
           -- The snapshot may have the job as running; see claim.sql.
           locked_by = NULL,
           locked_until = NULL,
           discard_reason = NULL,
           superseded_by = NULL,
           entity_key = NULL,
           headers = NULL,
           payload = NULL,
           body = '',
           content_type = coalesce(j.content_type, 'application/json')
     WHERE j.id = ANY (ARRAY(SELECT f.id FROM found f))
    RETURNING j.id, j.destination
),
recorded AS (
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT %(actor)s::text, 'erase', e.id, e.destination,
           jsonb_strip_nulls(jsonb_build_object('was', f.status, 'why', %(why)s::text))
      FROM erased e
      JOIN found f ON f.id = e.id
)
SELECT e.id, e.destination, NULL AS entity_key, false AS marked FROM erased e
