-- For each job in `ids`, returns the tenant's endpoints that subscribe to the job's topic but received no copy, because
-- they were disabled when the job was inserted. Only an endpoint's current and previous disabled periods are stored, so
-- older misses are not found.
--
-- locks   none.
-- index   job_pkey; topic_pkey; endpoint_slot.
-- order   job, then slot.
SELECT j.id, e.name, e.origin
  FROM unnest(%(ids)s::bigint[]) AS i (id)
 CROSS JOIN LATERAL (
       SELECT k.id, k.topic, k.tenant, k.destination, k.created_at FROM outbox.job k WHERE k.id = i.id LIMIT 1
       ) j
  JOIN outbox.topic t ON t.name = j.topic
 CROSS JOIN LATERAL (
       SELECT k.name, k.origin, k.slot
         FROM outbox.endpoint k
        WHERE k.tenant = j.tenant AND k.topics && t.patterns AND k.name IS DISTINCT FROM j.destination
          AND (j.created_at BETWEEN k.missed_from AND k.missed_until
               OR (k.state = 'disabled' AND j.created_at >= coalesce(k.collects_until, k.state_since)))
       OFFSET 0
       ) e
 ORDER BY j.id, e.slot
