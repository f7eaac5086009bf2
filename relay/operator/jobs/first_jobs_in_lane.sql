-- SQL fragment: the id and position of the first `limit` jobs in the lane of `destination` and `entity_key`.
--
-- The first jobs by id are the answer unless one of them has moved, because a position is never below its job's id.
--
-- locks   none.
-- index   job_lane. The row comparison matches no other index, which forces this plan. changed_position_entity.
-- order   none.
WITH RECURSIVE by_id AS MATERIALIZED (
    SELECT j.id, outbox.position_of(j) AS position
      FROM outbox.job j
     WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination = %(destination)s::text
       AND (j.entity_key, j.id) > (%(entity_key)s::text, 0) AND j.entity_key <= %(entity_key)s::text
     ORDER BY j.entity_key, j.id
     LIMIT %(limit)s::integer
),
by_position AS (
    SELECT 0 AS step, NULL::bigint AS id, min(f.id) - 1 AS position FROM by_id f HAVING bool_or(f.position <> f.id)
     UNION ALL
    SELECT p.step + 1, n.id, n.position
      FROM by_position p
     CROSS JOIN LATERAL outbox.next_in_lane(%(destination)s::text, %(entity_key)s::text, p.position) n
     WHERE p.step < %(limit)s::integer AND n.id IS NOT NULL
)
SELECT f.id, f.position FROM by_id f WHERE NOT EXISTS (SELECT FROM by_position)
 UNION ALL
SELECT p.id, p.position FROM by_position p WHERE p.step > 0
