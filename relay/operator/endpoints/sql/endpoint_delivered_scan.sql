-- Finds delivered jobs to resend. Scans about `batch_size` of the tenant's jobs after the position `after`, and the
-- older jobs in `late_ids`, for those that were delivered to the endpoint `name`. That includes a job that died when it
-- was resent.
--
-- A job is *in range* if it was inserted or first delivered between `since` and `until`. A later delivery does not
-- count, because every resend would then repeat the jobs of the previous resend.
--
-- An earlier batch may have resent a job together with its entity's first job. Jobs that are queued, or that have had a
-- request since `started_at`, are therefore left out. So is a job whose payload was manually set to null, because it
-- could not be sent and would block its entity.
--
-- Returns one row:
--   ids, entity_keys     the jobs in range whose topic is in `topics`
--   positions            their positions
--   earliest             their earliest first delivery
--   skips_unsubscribed   whether a job in range has a topic that is not in `subscribed`
--   redelivered_since    the earliest first delivery of the other jobs that were delivered again in the range
--   failed               the number of undelivered dead letters that were inserted or died in the range
--   last_scanned         the cursor for the next batch, or null once the scan has reached `last_position`
--
-- locks   none; the status is checked again when a job is requeued.
-- index   job_tenant, which the row comparison forces; changed_position_pkey; job_pkey; delivery_pkey; attempt_pkey.
-- order   position.
WITH by_id AS MATERIALIZED (
    SELECT j.id, j.destination, j.status, j.redrive, j.topic, j.entity_key, j.created_at, j.finished_at,
           num_nonnulls(j.payload, j.body) > 0 AS has_payload, outbox.position_of(j) AS position
      FROM outbox.job j
     WHERE (j.tenant, j.id) > (%(tenant)s::text, %(after)s::bigint) AND j.tenant <= %(tenant)s::text
     ORDER BY j.tenant, j.id
     LIMIT %(batch_size)s
),
\ir position_batch.sql,
finished AS MATERIALIZED (
    SELECT j.id, j.position, j.topic, j.entity_key, j.created_at, j.finished_at,
           CASE WHEN j.redrive THEN ARRAY(SELECT d.delivered_at FROM outbox.delivery d WHERE d.job_id = j.id ORDER BY 1)
           END || CASE j.status WHEN 'done' THEN j.finished_at END AS deliveries
      FROM (SELECT * FROM by_id
             UNION ALL
            SELECT k.id, k.destination, k.status, k.redrive, k.topic, k.entity_key, k.created_at, k.finished_at,
                   num_nonnulls(k.payload, k.body) > 0, outbox.position_of(k)
              FROM outbox.job k
             WHERE k.id = ANY (%(late_ids)s::bigint[] || ARRAY(SELECT c.id FROM carried c))
               AND (k.tenant = %(tenant)s::text) IS TRUE) j
     WHERE j.destination = %(name)s::text AND j.status IN ('done', 'dead') AND j.has_payload
       AND j.position <= least(%(last_position)s::bigint, (SELECT e.position FROM batch_end e))
       AND j.created_at <= %(until)s::timestamptz
       AND j.finished_at BETWEEN %(since)s::timestamptz AND %(started_at)s::timestamptz
       -- A refused job gets its earlier `finished_at` back, so only its failed attempts show that it was resent.
       AND CASE WHEN j.redrive THEN (SELECT max(a.failed_at) FROM outbox.attempt a WHERE a.job_id = j.id)
                                    > %(started_at)s::timestamptz END IS NOT TRUE
)
SELECT coalesce(array_agg(f.id ORDER BY f.position) FILTER (WHERE r.is_in_range AND r.has_topic), '{}') AS ids,
       coalesce(array_agg(f.position ORDER BY f.position) FILTER (WHERE r.is_in_range AND r.has_topic), '{}')
           AS positions,
       coalesce(array_agg(f.entity_key ORDER BY f.position) FILTER (WHERE r.is_in_range AND r.has_topic), '{}')
           AS entity_keys,
       min(f.deliveries[1]) FILTER (WHERE r.is_in_range AND r.has_topic) AS earliest,
       bool_or(r.is_in_range AND f.topic <> ALL (%(subscribed)s::text[])) IS TRUE AS skips_unsubscribed,
       min(f.deliveries[1]) FILTER (
           WHERE r.has_topic AND NOT r.is_in_range
             AND EXISTS (SELECT
                           FROM unnest(f.deliveries) AS t (at)
                          WHERE t.at BETWEEN %(since)s::timestamptz AND %(until)s::timestamptz)) AS redelivered_since,
       (SELECT count(*)
          FROM finished d
         WHERE d.deliveries[1] IS NULL AND d.topic = ANY (%(topics)s::text[])
           AND (d.created_at >= %(since)s::timestamptz OR d.finished_at <= %(until)s::timestamptz)) AS failed,
       (SELECT e.position FROM batch_end e WHERE e.position < %(last_position)s::bigint) AS last_scanned
  FROM finished f
 CROSS JOIN LATERAL (
       SELECT f.created_at >= %(since)s::timestamptz
              OR f.deliveries[1] BETWEEN %(since)s::timestamptz AND %(until)s::timestamptz AS is_in_range,
              f.topic = ANY (%(topics)s::text[]) AS has_topic) r
 WHERE f.deliveries[1] IS NOT NULL
