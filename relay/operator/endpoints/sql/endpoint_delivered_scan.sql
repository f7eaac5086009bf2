-- Finds delivered jobs to resend. Scans the tenant's next `batch_size` jobs after the id `after`, and the older jobs in
-- `late_ids`, for those that were delivered to the endpoint `name`. That includes a job that died when it was resent.
--
-- A job is *in range* if it was inserted or first delivered between `since` and `until`. A later delivery does not
-- count, because every resend would then repeat the jobs of the previous resend.
--
-- A job *leads* its entity if it is in range, or if another resend has had it in the queue since `started_at`. The
-- entity's later jobs are then selected too, so that the entity's newest job arrives last. The cursor has no room for
-- the leaders of earlier batches. A preview passes them in `led_entities`, and a resend finds them in the audit log:
-- among the entries since `started_at`, and the `audit_cap` entries before.
--
-- A job is never selected if its topic is not in `topics`, if it was inserted after `until`, or if it was *withdrawn*:
-- erased, or discarded during an earlier resend. Neither is a job whose payload was manually set to null, because it
-- could not be sent and would block its entity.
--
-- Returns one row:
--   ids, selected        the first `limit` selected ids, and the number of selected jobs
--   earliest             the earliest first delivery of a selected job
--   latest_ordered       the latest first delivery of a selected job that has an entity key
--   led_entities         the entities for which later batches may contain jobs that follow a leader
--   overtaken_since      the earliest time at which a job that follows a leader can have been delivered before it
--   has_omitted          whether only `until`, the topic pattern or a missing payload excludes a job
--   last_omitted         the highest id of such a job that follows a leader in this batch, or has no entity key
--   is_overtaken         whether a selected job's entity has a newer job that is running, or that was delivered and
--                        is among the tenant's first `new_cap` jobs beyond `last_id`
--   has_unchecked_new    whether a selected job has an entity key, and the tenant has more such jobs than `new_cap`
--   skips_unsubscribed   whether a job is excluded because its topic is not in `subscribed`
--   skips_withdrawn      whether a job is excluded because it was withdrawn
--   redelivered_since    the earliest first delivery of the excluded jobs that were delivered again in the range
--   last_scanned         the cursor for the next batch, or null once the scan has reached `last_id`
--
-- locks   none; redrive.sql checks the status again.
-- index   job_tenant and operation_destination, which the row comparisons force; job_pkey; delivery_pkey;
--         operation_job; job_running.
-- order   id.
WITH batch AS MATERIALIZED (
    SELECT j.id, j.destination, j.status, j.redrive, j.topic, j.entity_key, j.created_at, j.finished_at,
           num_nonnulls(j.payload, j.body) > 0 AS has_payload
      FROM outbox.job j
     WHERE (j.tenant, j.id) > (%(tenant)s::text, %(after)s::bigint) AND j.tenant <= %(tenant)s::text
     ORDER BY j.tenant, j.id
     LIMIT %(batch_size)s
),
own AS MATERIALIZED (
    SELECT j.*, j.redrive OR greatest(j.created_at, j.finished_at) >= %(since)s::timestamptz AS may_lead
      FROM (SELECT * FROM batch
             UNION ALL
            SELECT k.id, k.destination, k.status, k.redrive, k.topic, k.entity_key, k.created_at, k.finished_at,
                   num_nonnulls(k.payload, k.body) > 0
              FROM outbox.job k
             WHERE k.id = ANY (%(late_ids)s::bigint[]) AND (k.tenant = %(tenant)s::text) IS TRUE) j
     WHERE j.destination = %(name)s::text AND (j.status IN ('done', 'discarded') OR j.redrive)
),
led_before AS MATERIALIZED (
    SELECT unnest(%(led_entities)s::text[]) AS entity_key
     UNION ALL
    SELECT j.entity_key
      FROM outbox.operation o
     CROSS JOIN LATERAL (
           SELECT k.entity_key
             FROM outbox.job k
            WHERE k.id = o.job_id
              AND (k.redrive AND k.entity_key IS NOT NULL AND k.topic = ANY (%(topics)s::text[])
                   AND greatest(o.at, coalesce(k.finished_at, 'infinity')) >= %(started_at)s::timestamptz) IS TRUE
            LIMIT 1) j
     WHERE (o.destination, o.id) > (%(name)s::text, coalesce((
               SELECT p.id
                 FROM outbox.operation p
                WHERE (p.destination, p.id) <= (%(name)s::text, 9223372036854775807) AND p.destination >= %(name)s::text
                  AND p.at < %(started_at)s::timestamptz
                ORDER BY p.destination DESC, p.id DESC
               OFFSET %(audit_cap)s LIMIT 1), 0))
       AND o.destination <= %(name)s::text AND (o.verb = 'redrive' AND o.job_id <= %(after)s::bigint) IS TRUE
),
sent AS MATERIALIZED (
    SELECT j.id, j.topic, j.entity_key, j.created_at, j.finished_at IS NULL AS is_queued,
           j.status = 'discarded' AS is_withdrawn,
           j.redrive AND coalesce(j.finished_at, 'infinity') >= %(started_at)s::timestamptz AS was_queued,
           CASE WHEN j.redrive THEN ARRAY(SELECT d.delivered_at FROM outbox.delivery d WHERE d.job_id = j.id ORDER BY 1)
           END
           || CASE j.status WHEN 'done' THEN j.finished_at
                            -- Erasure deletes a job's deliveries, but keeps its `finished_at`.
                            WHEN 'discarded' THEN (SELECT j.finished_at
                                                     FROM outbox.operation o
                                                    WHERE o.job_id = j.id
                                                      AND (o.verb = 'erase' AND o.detail ->> 'was' = 'done') IS TRUE
                                                    LIMIT 1) END AS deliveries,
           j.status <> 'discarded' AND j.has_payload AND j.topic = ANY (%(topics)s::text[])
           AND j.id <= %(last_id)s::bigint AND j.created_at <= %(until)s::timestamptz AS is_allowed,
           \ir overtaken_since.sql AS overtaken_since
      FROM own j
     -- Drop most older jobs before the expensive steps.
     WHERE j.may_lead OR j.entity_key IN (SELECT o.entity_key FROM own o WHERE o.may_lead
                                           UNION ALL
                                          SELECT b.entity_key FROM led_before b)
),
ranged AS MATERIALIZED (
    SELECT s.*, s.deliveries[1] AS first_delivered_at, r.is_in_range,
           s.is_allowed AND (r.is_in_range OR s.was_queued) AS leads
      FROM sent s
     CROSS JOIN LATERAL (
           SELECT s.created_at BETWEEN %(since)s::timestamptz AND %(until)s::timestamptz
                  OR s.deliveries[1] BETWEEN %(since)s::timestamptz AND %(until)s::timestamptz) AS r (is_in_range)
     WHERE s.is_queued OR s.deliveries[1] IS NOT NULL
),
running AS MATERIALIZED (
    SELECT j.id, j.entity_key FROM outbox.job j WHERE j.status = 'running' AND j.destination = %(name)s::text
),
newer AS MATERIALIZED (
    SELECT j.entity_key,
           j.destination = %(name)s::text AND j.entity_key IS NOT NULL
           AND CASE WHEN j.redrive AND j.status IN ('dead', 'discarded')
                    THEN (SELECT true FROM outbox.delivery d WHERE d.job_id = j.id LIMIT 1)
                    ELSE j.status = 'done' END AS is_delivered
      FROM outbox.job j
     WHERE (j.tenant, j.id) > (%(tenant)s::text, %(last_id)s::bigint) AND j.tenant <= %(tenant)s::text
     ORDER BY j.tenant, j.id
     LIMIT %(new_cap)s + 1
),
decided AS MATERIALIZED (
    -- The CASE reads the audit log only if the batch has a job that needs it.
    SELECT r.*,
           CASE WHEN r.is_queued THEN false
                WHEN r.is_in_range THEN true
                WHEN r.entity_key IS NULL THEN false
                WHEN r.is_led THEN true
                WHEN r.created_at > %(until)s::timestamptz THEN false
                ELSE r.entity_key IN (SELECT b.entity_key FROM led_before b)
           END AS is_wanted
      FROM (SELECT *, bool_or(leads) OVER (PARTITION BY entity_key COLLATE "C" ORDER BY id) AS is_led FROM ranged) r
)
SELECT ARRAY(SELECT k.id FROM decided k WHERE k.is_wanted AND k.is_allowed ORDER BY k.id LIMIT %(limit)s) AS ids,
       count(*) FILTER (WHERE f.is_selected) AS selected,
       min(d.first_delivered_at) FILTER (WHERE f.is_selected) AS earliest,
       max(d.first_delivered_at) FILTER (WHERE f.is_selected AND d.entity_key IS NOT NULL) AS latest_ordered,
       coalesce(array_agg(d.entity_key) FILTER (
           WHERE d.leads AND d.entity_key IS NOT NULL AND d.created_at < %(since)s::timestamptz), '{}') AS led_entities,
       min(d.overtaken_since) FILTER (WHERE d.leads) AS overtaken_since,
       bool_or(f.is_omitted) IS TRUE AS has_omitted,
       coalesce(max(d.id) FILTER (WHERE f.is_omitted AND (d.entity_key IS NULL OR d.is_led)), 0) AS last_omitted,
       bool_or(CASE WHEN f.is_selected
                    THEN EXISTS (SELECT FROM running r WHERE r.entity_key = d.entity_key AND r.id > d.id)
                    ELSE f.is_new AND d.is_led END) IS TRUE
       OR EXISTS (SELECT k.entity_key FROM decided k WHERE k.is_wanted AND k.is_allowed
                  INTERSECT
                  SELECT n.entity_key FROM newer n WHERE n.is_delivered) AS is_overtaken,
       bool_or(f.is_selected AND d.entity_key IS NOT NULL) IS TRUE AND (SELECT count(*) FROM newer) > %(new_cap)s
           AS has_unchecked_new,
       bool_or(d.is_wanted AND d.topic <> ALL (%(subscribed)s::text[])) IS TRUE AS skips_unsubscribed,
       bool_or(d.is_wanted AND d.is_withdrawn AND d.topic = ANY (%(topics)s::text[])) IS TRUE AS skips_withdrawn,
       min(d.first_delivered_at) FILTER (
           WHERE d.is_allowed AND NOT (d.is_wanted OR d.is_queued) AND d.deliveries[2] IS NOT NULL
             AND EXISTS (SELECT
                           FROM unnest(d.deliveries) AS t (at)
                          WHERE t.at BETWEEN %(since)s::timestamptz AND %(until)s::timestamptz)) AS redelivered_since,
       (SELECT max(b.id) FROM batch b HAVING count(*) = %(batch_size)s AND max(b.id) < %(last_id)s::bigint)
           AS last_scanned
  FROM decided d
 CROSS JOIN LATERAL (
       SELECT d.is_wanted AND d.is_allowed AS is_selected,
              NOT (d.is_allowed OR d.is_queued OR d.is_withdrawn) AND d.id <= %(last_id)s::bigint
              AND (d.is_wanted OR d.created_at >= %(since)s::timestamptz)
              AND d.topic = ANY (%(subscribed)s::text[]) AS is_omitted,
              d.id > %(last_id)s::bigint AND NOT d.is_queued AND d.entity_key IS NOT NULL AS is_new) f
