-- Lists what a resend of the delivered jobs in `ids` would send: one row per entity, or per job without an entity key.
-- store.EntityPlan describes the columns. Unless `exact` is true, an entity's later delivered jobs are included.
--
-- A job is a *barrier* if it or its successor cannot be resent. Resending a barrier or any job before it would revert
-- the missing job's change, so those jobs are skipped. These jobs are barriers:
--   * a job that was discarded during an earlier resend, or whose payload was manually removed;
--   * the entity's newest job, if the destination no longer subscribes to its topic. Other such jobs are left out;
--   * a job with a later delivered job that was deleted or erased; see outbox.pruned_lane;
--   * a job that may have been sent out of order before that table covered its destination.
--
-- locks   None. requeue.sql rechecks each job.
-- index   job_pkey; job_entity, job_dead_entity and changed_position_entity; delivery_pkey; pruned_lane_pkey.
-- order   By each entity's first selected position.
WITH selected AS MATERIALIZED (
    SELECT j.*, CASE WHEN j.entity_key IS NULL THEN j.id ELSE 0 END AS unordered_id
      FROM unnest(%(ids)s::bigint[]) AS i (id)
     CROSS JOIN LATERAL (
           SELECT k.id, outbox.position_of(k) AS position, k.destination, k.entity_key, k.topic, k.created_at,
                  k.finished_at, \ir is_subscribed.sql AS is_subscribed
             FROM outbox.job k
            WHERE k.id = i.id
              AND (k.status = 'done' OR (k.status = 'dead' AND (SELECT true FROM \ir last_delivery.sql d))) IS TRUE
            LIMIT 1) j
),
lane AS MATERIALIZED (
    SELECT s.destination, s.entity_key, min(s.position) AS first_position, \ir whole_lane.sql
      FROM selected s
     WHERE s.entity_key IS NOT NULL AND s.is_subscribed AND NOT %(exact)s::boolean
     GROUP BY s.destination, s.entity_key
),
candidate AS (
    SELECT s.destination, s.entity_key, s.unordered_id, s.id, s.position, s.topic, s.created_at, s.finished_at,
           s.is_subscribed, true AS is_selected, false AS is_barrier
      FROM selected s
     UNION ALL
    SELECT l.destination, l.entity_key, 0, k.id, k.position, k.topic, k.created_at, k.finished_at, s.is_subscribed,
           false,
           CASE WHEN s.is_subscribed THEN NOT k.can_be_sent
                ELSE k.position = max(k.position) OVER (PARTITION BY l.destination, l.entity_key) END
           OR \ir lacks_later_job.sql
      FROM lane l
     CROSS JOIN LATERAL (\ir finished_in_lane.sql) k
     CROSS JOIN LATERAL (SELECT \ir is_subscribed.sql OFFSET 0) AS s (is_subscribed)
),
decided AS (
    SELECT c.destination, c.entity_key, c.unordered_id, c.id, c.position, c.topic, c.created_at, c.finished_at,
           c.is_subscribed, bool_or(c.is_selected) AS is_selected,
           NOT bool_or(bool_or(c.is_barrier)) OVER (PARTITION BY c.destination, c.entity_key ORDER BY c.position DESC)
           AND c.is_subscribed AS is_safe
      FROM candidate c
     GROUP BY c.destination, c.entity_key, c.unordered_id, c.position, c.id, c.topic, c.created_at, c.finished_at,
              c.is_subscribed
),
job AS (
    -- Later jobs are sent only after a selected job that is sent.
    SELECT d.*, d.is_safe AND bool_or(d.is_selected AND d.is_safe)
                                  OVER (PARTITION BY d.destination, d.entity_key ORDER BY d.position) AS is_sent
      FROM decided d
)
SELECT j.destination, j.entity_key, (array_agg(j.id ORDER BY j.position) FILTER (WHERE j.is_selected))[1] AS first_id,
       min(j.position) FILTER (WHERE j.is_selected) AS first_position,
       min(j.position) FILTER (WHERE j.is_sent) AS first_sent_position,
       coalesce((array_agg(j.id ORDER BY j.position) FILTER (WHERE j.is_sent))[1:%(cap)s::integer], '{}') AS ids,
       count(*) FILTER (WHERE j.is_sent) AS jobs,
       count(*) FILTER (WHERE j.is_sent AND NOT j.is_selected) AS later,
       count(*) FILTER (WHERE j.is_selected AND j.is_subscribed AND NOT j.is_sent) AS skipped,
       count(*) FILTER (WHERE j.is_selected AND NOT j.is_subscribed) AS unsubscribed,
       coalesce(array_agg(DISTINCT j.topic) FILTER (WHERE j.is_sent), '{}') AS topics,
       max(j.created_at) FILTER (WHERE j.is_sent) AS last_created_at,
       max(j.finished_at) FILTER (WHERE j.is_sent) AS last_finished_at
  FROM job j
 GROUP BY j.destination, j.entity_key, j.unordered_id
 ORDER BY first_position
