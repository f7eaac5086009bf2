-- Turns a batch in id order into a batch in position order. This file is a fragment. It follows the CTE `by_id`, which
-- has the next `batch_size` jobs after the id `after`.
--
--   carried     the moved jobs of `tenant` that have an id up to `after`, but a position above it
--   batch_end   the position up to which the two sets are complete, or null if no job is left
--
-- Except in a first batch, this reads all tenants' rows of outbox.changed_position within the batch, but looks up only
-- the few jobs that moved across `after`.
carried AS MATERIALIZED (
    SELECT m.job_id AS id, m.position
      FROM outbox.changed_position m
     WHERE %(after)s::bigint > 0 AND m.position > %(after)s::bigint
       AND m.position <= coalesce((SELECT max(b.id) FROM by_id b HAVING count(*) = %(batch_size)s), 9223372036854775807)
       AND CASE WHEN m.job_id <= %(after)s::bigint
                THEN (SELECT j.relay_sequence = m.position AND j.tenant = %(tenant)s::text
                        FROM outbox.job j
                       WHERE j.id = m.job_id) END
     ORDER BY m.position
     LIMIT %(batch_size)s
),
batch_end AS MATERIALIZED (
    SELECT least((SELECT max(b.id) FROM by_id b HAVING count(*) = %(batch_size)s),
                 (SELECT max(c.position) FROM carried c HAVING count(*) = %(batch_size)s)) AS position
)
