-- Returns the `id` and `position` of the next `batch_size` unrouted jobs with positions above `after`. A moved job also
-- leaves a row with a null `id` at its former position, so that no batch has to pass a long run of moved jobs.
WITH by_id AS MATERIALIZED (
    SELECT CASE WHEN j.relay_sequence IS NULL THEN j.id END AS id, j.id AS position
      FROM outbox.job j
     WHERE j.status = 'unrouted' AND j.id > %(after)s::bigint
     ORDER BY j.id
     LIMIT %(batch_size)s
)
TABLE by_id
 UNION ALL
(SELECT m.job_id, m.position
   FROM outbox.changed_position m
  WHERE m.position > %(after)s::bigint
    AND m.position > (SELECT j.id FROM outbox.job j WHERE j.status = 'unrouted' ORDER BY j.id LIMIT 1)
    AND m.position < (SELECT CASE WHEN count(*) = %(batch_size)s THEN max(b.position) ELSE 9223372036854775807 END
                        FROM by_id b)
    AND (SELECT j.status = 'unrouted' AND j.relay_sequence = m.position FROM outbox.job j WHERE j.id = m.job_id)
  ORDER BY m.position
  LIMIT %(batch_size)s)
 ORDER BY position
 LIMIT %(batch_size)s
