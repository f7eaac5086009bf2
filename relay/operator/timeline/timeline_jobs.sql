-- Returns the columns needed to build the timelines of the jobs in `ids`. `planned_at` is null unless it is valid; see
-- schema/job.sql. `skips_dead` is true if the destination has `on_dead: skip`, so that a dead letter does not block
-- later jobs of its entity.
--
-- locks   none.
-- index   job_pkey, one row for each id; destination_pkey; endpoint_pkey.
-- order   position.
SELECT j.*, coalesce(d.on_dead, e.on_dead, 'block') = 'skip' AS skips_dead, statement_timestamp() AS now
  FROM unnest(%(ids)s::bigint[]) AS i (id)
 CROSS JOIN LATERAL (
       SELECT k.id, k.destination, k.tenant, k.topic, k.entity_key, k.status, k.holds_lane, k.attempts, k.claims,
              k.created_at, k.scheduled_at, k.run_at, k.finished_at, k.discard_reason, k.superseded_by,
              k.revived IS TRUE AS revived, outbox.position_of(k) AS position,
              CASE WHEN k.status IN ('pending', 'blocked') AND k.attempts > 0 AND k.run_at <= k.planned_at
                   THEN k.planned_at END AS planned_at,
              CASE k.status WHEN 'done' THEN k.locked_by::integer END AS answer
         FROM outbox.job k
        WHERE k.id = i.id
        LIMIT 1) j
  LEFT JOIN outbox.destination d ON d.name = j.destination
  LEFT JOIN LATERAL (SELECT o.on_dead FROM outbox.endpoint o WHERE o.name = j.destination LIMIT 1) e ON true
 ORDER BY j.position
