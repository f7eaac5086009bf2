-- Returns the entities of `destination` in `entity_keys` whose selected jobs are certainly their whole lane from the
-- first of these jobs on. `positions` and `jobs` contain each entity's first selected position and its number of
-- selected jobs. Unlike resend_totals.sql, the statement needs only indexes. It therefore omits an entity if there is
-- any later job that it would have to examine: a moved job, a dead letter, or the job of another destination.
--
-- locks   None.
-- index   job_entity, job_dead_entity and changed_position_entity, as in finished_in_lane.sql; pruned_lane_pkey.
-- order   None.
SELECT l.entity_key
  FROM (SELECT s.*, \ir whole_lane.sql
          FROM (SELECT %(destination)s::text AS destination, e.*
                  FROM unnest(%(entity_keys)s::text[], %(positions)s::bigint[], %(jobs)s::bigint[])
                       AS e (entity_key, first_position, jobs)) s) l
 WHERE CASE WHEN (SELECT true
                    FROM outbox.changed_position m
                   CROSS JOIN \ir prefer_index_order.sql
                   WHERE m.entity_hash = ANY (ARRAY[hashtextextended(l.entity_key, 0)])
                     AND m.position >= l.first_position
                   ORDER BY m.entity_hash, m.position
                   LIMIT 1) THEN false
            WHEN (SELECT true
                    FROM outbox.job k
                   CROSS JOIN \ir prefer_index_order.sql
                   WHERE k.status IN ('done', 'discarded') AND k.entity_key IS NOT NULL
                     AND k.entity_key = ANY (ARRAY[l.entity_key]) AND k.id >= l.first_position
                   ORDER BY k.entity_key, k.id
                  OFFSET l.jobs
                   LIMIT 1) THEN false
            WHEN (SELECT k.destination = l.destination
                    FROM outbox.job k
                   CROSS JOIN \ir prefer_index_order.sql
                   WHERE k.status = 'dead' AND k.entity_key <> '' AND k.entity_key <= l.entity_key
                     AND (k.entity_key, k.destination, k.id) >= (l.entity_key, l.destination, l.first_position)
                   ORDER BY k.entity_key, k.destination, k.id
                   LIMIT 1) THEN false
            ELSE l.first_position >= l.deleted_position END
