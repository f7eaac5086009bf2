-- Requeues the delivered jobs in `ids`, and returns those that it changed. With a `rate_per_s`, their due times are
-- spread in the order of `ids`, in steps of 0.1 s and starting `delay_s` from now. The replay `replay_id`, which the
-- caller has locked, counts the jobs that it had not collected.
--
-- locks   The jobs. Waits for retention or another resend, and then rechecks the status.
-- index   job_pkey; delivery_pkey; replay_running and replay_job_pkey.
-- order   By id.
WITH wanted AS (
    SELECT i.id, CASE WHEN NOT %(exact)s::boolean THEN 'queued' END AS resend, %(replay_id)s::bigint AS replay_id,
           now() + (%(delay_s)s::float8 + coalesce(floor(10 * (i.ordinal - 1) / %(rate_per_s)s::float8) / 10, 0))
                   * interval '1 s' AS due_at
      FROM unnest(%(ids)s::bigint[]) WITH ORDINALITY AS i (id, ordinal)
),
\ir requeue.sql,
counted AS (
    UPDATE outbox.replay r
       SET jobs = r.jobs + (SELECT count(*) FROM found) - (SELECT count(*) FROM untracked)
     WHERE r.id = %(replay_id)s::bigint
)
SELECT r.id FROM requeued r ORDER BY r.id
