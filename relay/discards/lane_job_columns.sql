-- The columns of a job `k` that look_ahead.sql and scan_lanes.sql read. This file is a fragment.
k.id, outbox.position_of(k) AS position, k.entity_key, k.topic, k.tenant, k.status, k.routed,
k.revived IS TRUE AS revived, k.run_at <= now() AND num_nonnulls(k.payload, k.body) > 0 AS due,
-- Timestamps are subtracted as epoch seconds, because PostgreSQL before 17 cannot subtract an infinite timestamp.
coalesce(date_part('epoch', k.expires_at) - date_part('epoch', now()), 'infinity') AS expires_in_s,
date_part('epoch', now()) - date_part('epoch', coalesce(k.scheduled_at, k.created_at)) AS age_s
