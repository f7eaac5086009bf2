-- The columns that scanned_jobs.sql reads from the job `k`. This file is a fragment.
k.finished_at, k.id, outbox.position_of(k) AS position, k.routed IS TRUE AS routed,
k.status = 'done' AND k.destination = %(destination)s::text
AND (%(topic)s::text IS NULL OR k.topic = %(topic)s::text
     OR (right(%(topic)s::text, 1) = '*' AND starts_with(k.topic, left(%(topic)s::text, -1))))
AND (%(entity_key)s::text IS NULL OR k.entity_key = %(entity_key)s::text) IS TRUE AS is_selected,
k.expires_at <= now()
OR coalesce(k.scheduled_at, k.created_at) <= (SELECT now() - %(max_age_s)s::float8 * interval '1 s') AS past_expiry,
k.topic, coalesce(k.entity_key, '') AS entity, k.redrive OR (k.payload IS NULL AND k.body IS NULL) AS is_doubtful,
k.redrive, k.attempts, k.priority, k.run_at, k.scheduled_at, k.locked_by
