-- Returns the destinations at which the entity has a lane, that is, unfinished or blocking jobs. One call checks the
-- next `cap` destinations after `after_destination` that have any lanes. `last` is the `after_destination` for the next
-- call, or null at the end.
--
-- locks   none.
-- index   job_lane, two lookups per destination (a skip scan).
-- order   destination.
WITH RECURSIVE step AS (
    SELECT %(after_destination)s::text AS destination, 0 AS ordinal
     UNION ALL
    SELECT (SELECT j.destination
              FROM outbox.job j
             WHERE j.holds_lane AND j.entity_key IS NOT NULL AND j.destination > s.destination
             ORDER BY j.destination, j.entity_key, j.id
             LIMIT 1),
           s.ordinal + 1
      FROM step s
     WHERE s.destination IS NOT NULL AND s.ordinal < %(cap)s::integer
)
SELECT ARRAY(SELECT s.destination
               FROM step s
              CROSS JOIN LATERAL (
                    SELECT
                      FROM outbox.job j
                     WHERE j.holds_lane AND j.destination = s.destination
                       AND j.entity_key BETWEEN %(entity_key)s::text AND %(entity_key)s::text
                     ORDER BY j.destination, j.entity_key, j.id
                     LIMIT 1) l
              WHERE s.ordinal > 0
              ORDER BY s.ordinal) AS destinations,
       (SELECT s.destination FROM step s WHERE s.ordinal = %(cap)s::integer) AS last
