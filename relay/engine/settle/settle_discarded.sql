-- Marks claimed jobs as discarded because a rule applied before they were sent, and undoes the claim's increment of
-- `attempts`. As with settle.sql, settle_lanes.sql must follow in the same transaction.
--
-- Expiry and superseding are rechecked. A job returns to pending instead if it has not expired by the database's clock,
-- or if the job that supersedes it has since finished or died. Such a job is returned with a null `discard_reason`.
--
-- This is separate from settle.sql so that destinations without rules pay nothing for it.
--
-- fence   (claims, locked_by), as in settle.sql.
-- locks   This replica's running jobs. Waits for their row locks, as settle.sql does.
-- index   job_pkey, from the arrays.
-- order   By id. The caller sorts the arrays.
WITH settings AS MATERIALIZED (
    SELECT set_config('lock_timeout', %(lock_timeout)s, true)
),
decided AS MATERIALIZED (
    SELECT d.*,
           CASE d.reason
               WHEN 'expired'
               THEN (SELECT k.expires_at <= now()
                            OR coalesce(k.scheduled_at, k.created_at) <= now() - d.max_age_s * interval '1 s'
                       FROM outbox.job k
                      WHERE k.id = d.id)
               WHEN 'superseded'
               THEN (SELECT k.holds_lane AND k.status <> 'dead' FROM outbox.job k WHERE k.id = d.superseded_by)
               ELSE true
           END IS TRUE AS applies
      FROM settings,
           unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[], %(reasons)s::text[],
                  %(superseded_by)s::bigint[], %(max_ages_s)s::float8[])
           WITH ORDINALITY AS d (id, claims, locked_by, reason, superseded_by, max_age_s, ordinal)
)
UPDATE outbox.job j
   SET status = CASE WHEN d.applies THEN 'discarded' ELSE 'pending' END,
       holds_lane = NOT d.applies,
       run_at = CASE WHEN d.applies THEN j.run_at ELSE now() END,
       finished_at = CASE WHEN d.applies THEN now() END,
       discard_reason = CASE WHEN d.applies THEN d.reason END,
       superseded_by = CASE WHEN d.applies THEN d.superseded_by END,
       attempts = j.attempts - 1,
       locked_by = NULL,
       locked_until = NULL
  FROM decided d
 WHERE j.id = ANY (ARRAY[d.id]) AND j.claims = d.claims AND j.locked_by = d.locked_by
RETURNING d.ordinal, j.id, j.destination, j.topic, j.discard_reason, j.superseded_by,
          -- Drop oversized trace context, as in started_job.sql. Valid values never exceed these lengths.
          CASE WHEN octet_length(j.traceparent) <= 512 THEN j.traceparent END AS traceparent,
          CASE WHEN octet_length(j.tracestate) <= 8192 THEN j.tracestate END AS tracestate,
          j.entity_key, j.idempotency_key
