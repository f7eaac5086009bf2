-- Returns the position range of the tenant's jobs that can have been inserted at or after `since`: above `after`,
-- up to `last_position`. Either is 0 if there is no such job. `older` counts the tenant's ids below it, up to `cap`.
--
-- `created_at` cannot provide `after`, because it is the start of the producer's transaction, which may insert the job
-- much later. But if any job was delivered before `since`, all lower ids were also assigned before `since`. The
-- 1-minute margin allows for clock adjustments.
--
-- locks   none.
-- index   job_finished; job_tenant, which the row comparisons force; changed_position_pkey.
WITH boundary AS MATERIALIZED (
    SELECT coalesce(max(f.id) FILTER (WHERE f.status = 'done'), 0) AS after
      FROM (SELECT j.id, j.status
              FROM outbox.job j
             WHERE j.status IN ('done', 'discarded') AND j.finished_at < %(since)s::timestamptz - interval '1 min'
             ORDER BY j.finished_at DESC
             LIMIT %(batch_size)s) f
)
SELECT b.after,
       greatest((SELECT j.id
                   FROM outbox.job j
                  WHERE (j.tenant, j.id) <= (%(tenant)s::text, 9223372036854775807) AND j.tenant >= %(tenant)s::text
                  ORDER BY j.tenant DESC, j.id DESC
                  LIMIT 1),
                (SELECT m.position FROM outbox.changed_position m ORDER BY m.position DESC LIMIT 1),
                0) AS last_position,
       (SELECT count(*)
          FROM (SELECT
                  FROM outbox.job j
                 WHERE (j.tenant, j.id) <= (%(tenant)s::text, b.after) AND j.tenant >= %(tenant)s::text
                 ORDER BY j.tenant DESC, j.id DESC
                 LIMIT %(cap)s) o) AS older
  FROM boundary b
