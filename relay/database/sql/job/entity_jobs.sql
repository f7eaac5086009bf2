-- The ids of the next `width` jobs of an entity at any destination: below `after_id` for the `walk` `newest`, and
-- otherwise above it. It has the unfinished and the dead ones, and with `finished` also the others.
--
-- `finished` needs job_entity, which an operator may have built. Without it, those two branches are planned and never
-- run. The cost grows with the destinations that have lanes, the entity's unfinished jobs, and all dead letters.
--
-- locks   none.
-- index   job_lane, one step for each destination; job_dead; job_entity, or else job_finished or job_pkey.
-- order   that of the walk.
WITH RECURSIVE step AS (
    SELECT '' AS destination
     UNION ALL
    SELECT (SELECT j.destination
              FROM outbox.job j
             WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination > s.destination
             ORDER BY j.destination
             LIMIT 1)
      FROM step s
     WHERE s.destination IS NOT NULL
),
found AS (
    SELECT l.id
      FROM step s
     CROSS JOIN LATERAL (
           SELECT j.id
             FROM outbox.job j
            WHERE j.holds_lane AND j.destination = s.destination AND j.entity_key = %(entity_key)s::text
           OFFSET 0) l
     UNION ALL
    SELECT j.id FROM outbox.job j WHERE j.holds_lane AND j.destination IS NULL AND j.entity_key = %(entity_key)s::text
     UNION ALL
    SELECT j.id FROM outbox.job j WHERE j.status = 'dead' AND (NOT j.holds_lane AND j.entity_key = %(entity_key)s::text) IS TRUE
     UNION ALL
    (SELECT j.id
       FROM outbox.job j
      WHERE %(finished)s::boolean AND %(walk)s::text = 'newest' AND j.status IN ('done', 'discarded')
        AND (j.entity_key, j.id) < (%(entity_key)s::text, %(after_id)s::bigint) AND j.entity_key >= %(entity_key)s::text
      ORDER BY j.entity_key DESC, j.id DESC
      LIMIT %(width)s)
     UNION ALL
    (SELECT j.id
       FROM outbox.job j
      WHERE %(finished)s::boolean AND %(walk)s::text = 'oldest' AND j.status IN ('done', 'discarded')
        AND (j.entity_key, j.id) > (%(entity_key)s::text, %(after_id)s::bigint) AND j.entity_key <= %(entity_key)s::text
      ORDER BY j.entity_key, j.id
      LIMIT %(width)s)
),
placed AS MATERIALIZED (
    SELECT f.id, CASE WHEN %(walk)s::text = 'newest' THEN %(after_id)s::bigint - f.id ELSE f.id - %(after_id)s::bigint END AS place
      FROM (SELECT k.id FROM found k OFFSET 0) f
)
SELECT p.id FROM placed p WHERE p.place > 0 ORDER BY p.place LIMIT %(width)s
