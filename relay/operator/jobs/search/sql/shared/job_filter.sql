-- Whether job `j` matches the query. The parameters are the fields of JobQuery and Selection. Every column used here
-- must be listed in batch_columns.sql.
(%(status)s::text IS NULL OR j.status = %(status)s::text
 OR (%(status)s::text = 'waiting' AND j.status IN ('pending', 'blocked'))
 OR (%(status)s::text = 'finished' AND j.status IN ('done', 'discarded')))
AND (%(due)s::text IS NULL
     OR (j.status = 'pending'
         AND CASE %(due)s::text
             WHEN 'now' THEN j.run_at <= now()
             WHEN 'later' THEN j.run_at > now()
             WHEN 'untried' THEN j.attempts = 0 AND j.run_at <= now()
             WHEN 'scheduled' THEN j.attempts = 0 AND j.run_at > now()
             WHEN 'retrying' THEN j.attempts > 0 AND j.run_at > now()
             WHEN 'failed' THEN j.attempts > 0
             WHEN 'early' THEN j.attempts > 0 AND j.run_at <= now() AND j.planned_at > now()
             END))
AND (%(destination)s::text IS NULL OR j.destination = %(destination)s::text
     OR (%(destination)s::text = 'ep.*' AND starts_with(j.destination, 'ep.') AND NOT %(tenant_view)s::boolean))
AND (NOT %(without_endpoints)s::boolean OR starts_with(j.destination, 'ep.') IS NOT TRUE)
AND (%(tenant)s::text IS NULL OR j.tenant = %(tenant)s::text)
AND (NOT %(tenant_view)s::boolean
     OR (starts_with(j.destination, 'ep.') AND j.discard_reason IS DISTINCT FROM 'forbidden'))
AND (%(topic)s::text IS NULL OR j.topic = %(topic)s::text
     OR (right(%(topic)s::text, 1) = '*' AND starts_with(j.topic, left(%(topic)s::text, -1))))
AND (%(entity_key)s::text IS NULL OR j.entity_key = %(entity_key)s::text)
AND (NOT %(without_entity)s::boolean OR j.entity_key IS NULL)
AND (%(idempotency_key)s::text IS NULL OR j.idempotency_key = %(idempotency_key)s::text)
AND (%(discard_reason)s::text IS NULL OR j.discard_reason = %(discard_reason)s::text)
AND CASE %(time_column)s::text WHEN 'finished_at' THEN j.finished_at ELSE j.created_at END
    BETWEEN coalesce(%(since)s::timestamptz, '-infinity') AND coalesce(%(until)s::timestamptz, 'infinity')
-- The remaining conditions read outbox.attempt, so they come last.
AND (%(error)s::text IS NULL OR strpos(lower(\ir last_error.sql), lower(%(error)s::text)) > 0)
AND (%(exact_error)s::text IS NULL OR coalesce(btrim(\ir last_error.sql), 'unknown') = %(exact_error)s::text)
AND (%(backing_off_since)s::timestamptz IS NULL
     OR (greatest(j.run_at, j.planned_at) > now()
         AND ((SELECT a.failed_at FROM outbox.attempt a WHERE a.job_id = j.id ORDER BY a.claim DESC LIMIT 1)
              > %(backing_off_since)s::timestamptz) IS NOT TRUE))
