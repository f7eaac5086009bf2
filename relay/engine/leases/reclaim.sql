-- Reclaims jobs whose lease has expired. They become due immediately, or dead if they have exceeded `max_attempts`.
--
-- An attempt is counted at claim time, so a job that crashes its replica eventually runs out of attempts. However, an
-- expired lease does not prove that the job was sent, because the claim's result may never have reached the replica. If
-- the lease of the last allowed attempt expires, the job therefore gets one extra attempt, and becomes dead only if
-- that lease expires too.
--
-- An early try (an extra retry before the planned attempt) does not count toward `max_attempts` and never makes a job
-- dead. If the leases of two consecutive early tries expire, the job may be crashing replicas, so it waits for its
-- planned attempt.
--
-- The settings passed for the destination `ep.` apply to all endpoints, whether or not a replica has cached them. The
-- exception is `on_dead`, which is read from each endpoint's row.
--
-- Like every statement that changes a lane's holder, this must be followed by settle_lanes.sql in the same transaction.
--
-- fence   (claims, locked_by), as in settle.sql. The job may have been settled and claimed again since the sweep found
--         its expired lease.
-- locks   The expired jobs, SKIP LOCKED. A locked job is being settled, renewed or reclaimed by another session.
-- index   job_pkey, from the arrays.
-- order   By id. The caller sorts the arrays.
WITH policy AS MATERIALIZED (
    SELECT *
      FROM unnest(%(destinations)s::text[], %(max_attempts)s::integer[], %(blocks)s::boolean[])
           AS p (destination, max_attempts, blocks)
),
expired AS MATERIALIZED (
    -- `locked_by` is the replica name, a space and a serial number. Keep only the replica name.
    SELECT j.id, split_part(j.locked_by, ' ', 1) AS locked_by, j.attempts, j.early,
           j.attempts > coalesce(j.max_attempts, p.max_attempts) AND NOT j.early AS spent,
           -- Whether the job blocks its lane if it becomes dead. Keep in sync with relay/engine/deliver/outcome.py.
           CASE WHEN p.destination = 'ep.'
                THEN (SELECT o.on_dead = 'block' FROM outbox.endpoint o WHERE o.name = j.destination) IS TRUE
                ELSE p.blocks END
           AND j.entity_key IS NOT NULL AND NOT j.redrive AS blocks
      FROM unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[]) AS s (id, claims, locked_by)
     CROSS JOIN LATERAL (
           SELECT k.id, k.locked_by, k.attempts, k.max_attempts, k.destination, k.entity_key, k.redrive,
                  k.attempts > 1 AND (k.run_at < k.planned_at) IS TRUE AS early
             FROM outbox.job k
            WHERE k.id = s.id AND k.claims = s.claims AND k.locked_by = s.locked_by AND k.locked_until < now()
              FOR UPDATE SKIP LOCKED
           ) j
      JOIN policy p ON p.destination = CASE WHEN starts_with(j.destination, 'ep.') THEN 'ep.' ELSE j.destination END
),
reclaimed AS (
    UPDATE outbox.job j
       SET status = CASE WHEN e.spent THEN 'dead' ELSE 'pending' END,
           run_at = CASE WHEN e.spent THEN j.run_at
                         WHEN NOT e.early THEN now()
                         ELSE greatest(now(), CASE WHEN j.failure_kind = 'lease_expired' THEN j.planned_at END) END,
           planned_at = CASE WHEN j.run_at <= j.planned_at THEN greatest(now(), j.planned_at) END,
           failure_kind = CASE WHEN e.early THEN 'lease_expired' ELSE j.failure_kind END,
           attempts = j.attempts - e.early::integer,
           finished_at = CASE WHEN e.spent THEN now() END,
           holds_lane = NOT e.spent OR e.blocks,
           locked_by = NULL,
           locked_until = NULL
      FROM expired e
     WHERE j.id = ANY (ARRAY[e.id])
    RETURNING j.id, j.destination, j.entity_key, j.claims, e.attempts, j.status, e.locked_by
),
recorded AS (
    INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s)
    SELECT r.id, r.claims, r.attempts, r.locked_by, 'lease_expired',
           'the lease expired before an outcome was written', %(lease_s)s::float8
      FROM reclaimed r
        ON CONFLICT (job_id, claim) DO NOTHING
)
SELECT r.id, r.destination, r.entity_key, r.status, r.locked_by FROM reclaimed r
