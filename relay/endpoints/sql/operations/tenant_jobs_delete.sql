-- Deletes jobs of a tenant's deleted endpoints, and its discarded jobs without a destination. erase_attempts.sql
-- follows in the same transaction.
--
-- Must run between lock_lanes.sql and settle_lanes.sql. Otherwise, a race could leave a lane (an entity's job queue)
-- blocked forever; see discard.sql.
--
-- locks   the jobs, after the first job (holder) of each lane. Waits for locked jobs, and then rechecks their status.
--         Running jobs are skipped.
-- index   job_pkey. IS TRUE keeps job_tenant out of the plan.
-- order   id, as given.
WITH found AS MATERIALIZED (
    SELECT j.id
      FROM unnest(%(ids)s::bigint[]) AS i (id)
     CROSS JOIN LATERAL (
           SELECT k.id
             FROM outbox.job k
            WHERE k.id = i.id
              AND (k.tenant = %(tenant)s::text AND k.status <> 'running'
                   AND coalesce(starts_with(k.destination, 'ep.'), k.status = 'discarded')) IS TRUE
              FOR UPDATE
           ) j
)
DELETE FROM outbox.job j WHERE j.id = ANY (ARRAY(SELECT f.id FROM found f)) RETURNING j.id
