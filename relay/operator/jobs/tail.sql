-- Returns the failed attempts, deliveries and rule-based discards since `since`. Reads at most the newest `batch_size`
-- failed attempts and the newest `batch_size` finished jobs, and then filters them by `destination` and `entity_key`. A
-- null filter matches everything, and the destination `ep.*` matches all endpoints.
--
-- locks   none.
-- index   attempt_failed_at, job_finished; job_pkey.
-- order   end time, then job id.
SELECT ended.*
  FROM ((SELECT a.failed_at AS at, a.job_id, a.claim, j.destination, j.tenant, j.topic, j.entity_key, a.attempt,
                a.error_class || ': ' || a.detail AS error, NULL AS discard_reason, NULL::bigint AS superseded_by
           FROM (SELECT k.*
                   FROM outbox.attempt k
                  WHERE k.failed_at >= %(since)s::timestamptz
                  ORDER BY k.failed_at DESC
                  LIMIT %(batch_size)s) a
          CROSS JOIN LATERAL (
                SELECT i.destination, i.tenant, i.topic, i.entity_key
                  FROM outbox.job i WHERE i.id = a.job_id LIMIT 1) j)
         UNION ALL
        (SELECT d.finished_at, d.id, d.claims, d.destination, d.tenant, d.topic, d.entity_key, d.attempts, NULL,
                d.discard_reason, d.superseded_by
           FROM (SELECT k.*
                   FROM outbox.job k
                  WHERE k.status IN ('done', 'discarded') AND k.finished_at >= %(since)s::timestamptz
                  ORDER BY k.finished_at DESC
                  LIMIT %(batch_size)s) d
          WHERE d.status = 'done' OR d.discard_reason IS NOT NULL)) ended
 WHERE (%(destination)s::text IS NULL OR ended.destination = %(destination)s::text
        OR (%(destination)s::text = 'ep.*' AND starts_with(ended.destination, 'ep.')))
   AND (%(entity_key)s::text IS NULL OR ended.entity_key = %(entity_key)s::text)
 ORDER BY ended.at, ended.job_id
