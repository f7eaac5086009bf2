-- Makes a destination's waiting retries due after its receiver has recovered (see recovery.py).
--
-- Scans the next `batch_size` retries that are due more than `soon_s` from now, starting at the keyset cursor
-- (`priority`, `run_at`, `id`). A job is expedited if it has been failing for no longer than the `max_ages_s` entry for
-- its kind of failure, or the wildcard entry `*`. The job keeps its planned attempt, so its next request is an early
-- try, which does not count as an attempt.
--
-- No job becomes due before its `not_before`. With `immediate_only`, a job that cannot be made due within 1 s is
-- skipped.
--
-- A retry whose row does not record how it failed (`is_known` is false) matches every maximum age. It becomes due no
-- sooner than `unknown_s` after its last failure. It is skipped if its last request may have been aborted, which
-- records no failure.
--
-- Returns one row: the number of expedited `jobs`, and the cursor for the next page, if any. If `max_due` retries are
-- due, the page ends early and `is_full` is true.
--
-- locks   the rows that change, SKIP LOCKED; their state is rechecked under the lock.
-- index   job_due, two ranges per priority; attempt_pkey; job_pkey.
-- order   priority, run_at, id.
WITH capacity AS MATERIALIZED (
    SELECT greatest(0, %(max_due)s::integer - count(*)) AS jobs
      FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
     CROSS JOIN LATERAL (
           SELECT
             FROM outbox.job k
            WHERE k.status = 'pending' AND k.destination = %(destination)s::text AND k.priority = p.priority
              AND (k.attempts > 0) = true AND k.run_at <= now()
            ORDER BY k.run_at, k.id
            LIMIT %(max_due)s::integer
           ) due
),
page AS MATERIALIZED (
    SELECT j.*
      FROM generate_series(%(priority)s::integer, 3) AS p (priority)
     CROSS JOIN LATERAL (
           SELECT k.id, k.priority, k.run_at, k.claims, k.failure_since, k.failure_kind, k.not_before,
                  (k.run_at <= k.planned_at) IS TRUE AS is_known
             FROM outbox.job k
            WHERE k.status = 'pending' AND k.destination = %(destination)s::text AND k.priority = p.priority::smallint
              AND (k.attempts > 0) = true
              AND (k.run_at, k.id) > (greatest(now() + %(soon_s)s::float8 * interval '1 s',
                                               CASE WHEN p.priority = %(priority)s::integer THEN %(run_at)s::timestamptz END),
                                      %(id)s::bigint)
            ORDER BY k.run_at, k.id
            LIMIT %(batch_size)s::integer
           ) j
     ORDER BY j.priority, j.run_at, j.id
     LIMIT %(batch_size)s::integer
),
reached AS MATERIALIZED (
    SELECT j.*, n.is_alike, greatest(now(), n.at) AS due_at,
           row_number() OVER (ORDER BY j.priority, j.run_at, j.id) <= (SELECT r.jobs FROM capacity r) AS fits
      FROM page j
     CROSS JOIN LATERAL (
           SELECT date_part('epoch', now() - j.failure_since) <= (%(max_ages_s)s::jsonb ->> j.failure_kind)::float8
                  AS is_alike,
                  CASE WHEN j.is_known THEN j.not_before
                       ELSE coalesce((SELECT a.failed_at + greatest(a.retry_after_s, %(unknown_s)s::float8) * interval '1 s'
                                        FROM outbox.attempt a
                                       WHERE a.job_id = j.id AND a.claim = j.claims),
                                     CASE WHEN j.run_at > now() + %(unknown_s)s::float8 * interval '1 s' THEN now() END)
                  END AS at
           OFFSET 0
           ) n
     WHERE (n.is_alike OR NOT j.is_known
            OR date_part('epoch', now() - j.failure_since) <= (%(max_ages_s)s::jsonb ->> '*')::float8)
       AND n.at < CASE WHEN %(immediate_only)s::boolean THEN now() + interval '1 s' ELSE j.run_at END
),
moved AS (
    UPDATE outbox.job j
       SET run_at = m.due_at,
           planned_at = greatest(j.planned_at, j.run_at),
           failure_since = CASE WHEN m.is_known THEN j.failure_since END,
           not_before = CASE WHEN m.is_known AND m.is_alike IS NOT TRUE THEN j.not_before END
      FROM reached m
     WHERE j.id = m.id
       AND j.id = ANY (ARRAY(
           SELECT k.id
             FROM reached r
            CROSS JOIN LATERAL (
                  SELECT l.id
                    FROM outbox.job l
                   WHERE l.id = r.id AND (l.status = 'pending' AND l.claims = r.claims AND l.run_at = r.run_at) IS TRUE
                     FOR UPDATE SKIP LOCKED
                  ) k
            WHERE r.fits))
    RETURNING j.id
)
SELECT total.jobs, next.*
  FROM (SELECT count(*) AS jobs FROM moved) total
  LEFT JOIN ((SELECT true AS is_full, m.priority, m.run_at, m.id - 1 AS id
                FROM reached m WHERE NOT m.fits ORDER BY m.priority, m.run_at, m.id LIMIT 1)
              UNION ALL
             (SELECT false, j.priority, j.run_at, j.id
                FROM page j ORDER BY j.priority, j.run_at, j.id OFFSET %(batch_size)s::integer - 1)
              ORDER BY is_full DESC
              LIMIT 1) next ON true
