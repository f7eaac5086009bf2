-- Counts the jobs that resend_plan.sql would send for the entities of `destination` in `entity_keys`, whose first
-- selected jobs are at `positions`. Returns a row only for an entity whose later jobs can all be resent. Deciding about
-- each job, as the other entities require, costs several times as much. store.EntityPlan describes the columns.
--
-- locks   None.
-- index   job_entity, job_dead_entity and changed_position_entity; job_pkey; delivery_pkey; pruned_lane_pkey.
-- order   None.
WITH lane AS MATERIALIZED (
    SELECT s.*, \ir whole_lane.sql
      FROM (SELECT %(destination)s::text AS destination, e.*
              FROM unnest(%(entity_keys)s::text[], %(positions)s::bigint[]) AS e (entity_key, first_position)) s
),
part AS MATERIALIZED (
    SELECT l.destination, l.entity_key, l.first_position, t.*
      FROM lane l
     CROSS JOIN LATERAL (
           SELECT k.topic COLLATE "C" AS topic, k.routed IS TRUE AS routed, count(*) AS jobs,
                  max(k.created_at) AS last_created_at, max(k.finished_at) AS last_finished_at,
                  bool_or(NOT k.can_be_sent OR \ir lacks_later_job.sql) AS has_barrier
             FROM (\ir finished_in_lane.sql) k
            GROUP BY 1, 2) t
),
-- Checks each topic once, because the check is slow compared with the scan.
unsubscribed AS MATERIALIZED (
    SELECT k.topic, k.routed
      FROM (SELECT DISTINCT p.destination, p.topic COLLATE "default" AS topic, p.routed FROM part p OFFSET 0) k
     WHERE NOT (\ir is_subscribed.sql)
)
SELECT p.entity_key, p.first_position AS first_sent_position, sum(p.jobs)::bigint AS jobs,
       array_agg(p.topic) AS topics, max(p.last_created_at) AS last_created_at,
       max(p.last_finished_at) AS last_finished_at
  FROM part p
 GROUP BY p.first_position, p.entity_key
HAVING NOT bool_or(p.has_barrier OR (p.topic, p.routed) IN (SELECT u.* FROM unsubscribed u))
