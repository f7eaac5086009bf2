-- Decides what stopping a resend does to the unfinished jobs in `ids`, and to the other resent jobs of their entities.
-- Returns the ids of the waiting jobs to restore, the number of jobs that must finish, and the number of other jobs that
-- are running.
--
-- An entity must finish if one of its requests may have arrived, because the receiver could otherwise keep old data.
-- Its jobs are marked `stopped`; see refuse_resends.sql. With `force`, no entity finishes, and the state is cleared so
-- that nothing follows a running job. With `dry_run`, nothing is marked.
--
-- locks   The deliveries. The caller has locked the lanes, unless this is a dry run.
-- index   job_pkey; job_lane, for each lane's first `cap` jobs by id and by position; delivery_pkey; attempt_pkey.
-- order   By id.
WITH given AS MATERIALIZED (
    SELECT j.*
      FROM unnest(%(ids)s::bigint[]) AS i (id)
     CROSS JOIN LATERAL (
           SELECT k.id, k.destination, k.entity_key, k.status, k.attempts, k.claims
             FROM outbox.job k
            WHERE k.id = i.id
            LIMIT 1) j
),
resent AS MATERIALIZED (
    SELECT k.*, d.delivered_at, d.resend,
           d.resend IS NOT NULL AND NOT %(force)s::boolean
           AND bool_or(d.resend <> 'queued' OR k.status = 'running'
                       OR (k.attempts > 0 AND (SELECT a.error_class = 'lease_expired'
                                                 FROM outbox.attempt a
                                                WHERE a.job_id = k.id AND a.claim = k.claims)))
               OVER (PARTITION BY k.destination, k.entity_key) IS TRUE AS must_finish
      FROM (SELECT g.* FROM given g
             UNION
            SELECT j.id, j.destination, j.entity_key, j.status, j.attempts, j.claims
              FROM (SELECT DISTINCT g.destination, g.entity_key FROM given g WHERE g.entity_key IS NOT NULL) l
             CROSS JOIN LATERAL (
                   -- BETWEEN instead of `=` makes the planner use job_lane. See claim.sql.
                   WITH by_id AS MATERIALIZED (
                       SELECT h.id, h.destination, h.entity_key, h.status, h.attempts, h.claims,
                              outbox.position_of(h) AS position
                         FROM outbox.job h
                        WHERE h.holds_lane AND h.destination = l.destination
                          AND h.entity_key BETWEEN l.entity_key AND l.entity_key
                        ORDER BY h.destination, h.entity_key, h.id
                        LIMIT %(cap)s)
                   SELECT b.* FROM by_id b
                    UNION ALL
                   -- If one of those jobs has moved, the jobs with ids up to its position can precede it.
                   (SELECT o.*
                      FROM (SELECT max(b.id) AS id, max(b.position) AS position
                              FROM by_id b
                            HAVING count(*) = %(cap)s AND max(b.position) > max(b.id)) e
                     CROSS JOIN LATERAL (
                           SELECT h.id, h.destination, h.entity_key, h.status, h.attempts, h.claims,
                                  outbox.position_of(h) AS position
                             FROM outbox.job h
                            WHERE h.holds_lane AND h.entity_key IS NOT NULL
                              AND h.destination = ANY (ARRAY[l.destination]) AND h.entity_key = l.entity_key
                              AND h.id > e.id AND h.id < e.position
                            ORDER BY h.destination, h.entity_key, h.id
                           OFFSET 0) o
                     ORDER BY o.position
                     LIMIT %(cap)s)) j) k
     CROSS JOIN LATERAL \ir last_delivery.sql d
     WHERE k.status IN ('pending', 'blocked', 'running')
),
marked AS (
    UPDATE outbox.delivery d
       SET resend = CASE WHEN r.must_finish THEN 'stopped' END
      FROM resent r
     WHERE d.job_id = ANY (ARRAY[r.id]) AND d.delivered_at = r.delivered_at AND NOT %(dry_run)s::boolean
       AND CASE WHEN r.must_finish THEN r.resend <> 'stopped' ELSE r.resend IS NOT NULL AND r.status = 'running' END
)
SELECT coalesce(array_agg(r.id ORDER BY r.id) FILTER (WHERE NOT r.must_finish AND r.status <> 'running'), '{}') AS ids,
       count(*) FILTER (WHERE r.must_finish) AS finishing,
       count(*) FILTER (WHERE NOT r.must_finish AND r.status = 'running') AS running
  FROM resent r
