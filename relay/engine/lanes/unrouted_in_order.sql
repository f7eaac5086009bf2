-- Returns the next `batch_size` unrouted jobs with positions above `after`. A moved job also leaves a row with a null `id`
-- at its former position, so that no batch has to pass a long run of moved jobs.
WITH by_id AS MATERIALIZED (
    SELECT CASE WHEN j.relay_sequence IS NULL THEN j.id END AS id, j.id AS position, j.topic, j.entity_key, j.tenant,
           j.created_at, j.routed
      FROM outbox.job j
     WHERE j.status = 'unrouted' AND j.id > %(after)s::bigint
     ORDER BY j.id
     LIMIT %(batch_size)s
)
TABLE by_id
 UNION ALL
(SELECT m.job_id, m.position, k.*
   FROM outbox.changed_position m
  CROSS JOIN LATERAL (
        SELECT j.topic, j.entity_key, j.tenant, j.created_at, j.routed
          FROM outbox.job j
         WHERE j.id = m.job_id AND (j.status = 'unrouted' AND j.relay_sequence = m.position) IS TRUE
         LIMIT 1) k
  WHERE m.position > %(after)s::bigint
    AND m.position > (SELECT j.id FROM outbox.job j WHERE j.status = 'unrouted' ORDER BY j.id LIMIT 1)
    AND m.position < (SELECT CASE WHEN count(*) = %(batch_size)s THEN max(b.position) ELSE 9223372036854775807 END
                        FROM by_id b)
  ORDER BY m.position
  LIMIT %(batch_size)s)
 ORDER BY position
 LIMIT %(batch_size)s
