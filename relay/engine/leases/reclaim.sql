-- Reclaims jobs whose lease has expired. They are due at once, or dead if they exceeded `max_attempts`.
--
-- An attempt is counted when the job is claimed, so a job that kills its replica uses up its attempts too. But an
-- expired lease does not mean that the job was sent: the reply to the claim itself may have been lost. So when the
-- lease of the last allowed attempt expires, the job gets one more attempt. When that lease expires too, the job is
-- dead.
--
-- An early try is not charged, and cannot end its job. If its lease expires twice in a row, the job may be killing its
-- replicas, so it waits for its planned attempt. Compatibility: an early try of releases 1.9 to 1.11 has its `run_at`
-- in the future, and keeps it.
--
-- The policy `ep.` applies to all endpoints, whether a replica has cached them or not. Each has its own `on_dead`.
--
-- Followed by settle_lanes.sql in the same transaction, like every statement that changes a holder.
--
-- fence   (claims, locked_by), as in settle.sql. The job may have been settled and claimed again since its lease was
--         seen expired.
-- locks   SKIP LOCKED: a session that has the row locked is settling, renewing or reclaiming the job.
-- index   job_pkey, from the arrays.
-- order   id; the caller sorts the arrays.
WITH policy AS MATERIALIZED (
    SELECT *
      FROM unnest(%(destinations)s::text[], %(max_attempts)s::integer[], %(blocks)s::boolean[])
           AS p (destination, max_attempts, blocks)
),
expired AS MATERIALIZED (
    -- Only the name of the replica, without the number of its statement.
    SELECT j.id, split_part(j.locked_by, ' ', 1) AS locked_by, j.attempts, j.early,
           j.attempts > coalesce(j.max_attempts, p.max_attempts) AND NOT j.early AS spent,
           -- As in relay/engine/deliver/outcome.py.
           CASE WHEN p.destination = 'ep.'
                THEN EXISTS (SELECT FROM outbox.endpoint o WHERE o.name = j.destination AND o.on_dead = 'block')
                ELSE p.blocks END
           AND j.entity_key IS NOT NULL AND NOT j.redrive AS blocks
      FROM unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[]) AS s (id, claims, locked_by)
     CROSS JOIN LATERAL (
           SELECT k.id, k.locked_by, k.attempts, k.max_attempts, k.destination, k.entity_key, k.redrive,
                  k.attempts > 1 AND (k.run_at < k.planned_at OR k.run_at > now()) IS TRUE AS early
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
                         ELSE greatest(now(), j.run_at, CASE WHEN j.failure_kind = 'lease_expired' THEN j.planned_at END) END,
           planned_at = CASE WHEN j.run_at <= j.planned_at THEN greatest(now(), j.planned_at) END,
           failure_kind = CASE WHEN e.early THEN 'lease_expired' ELSE j.failure_kind END,
           attempts = j.attempts - e.early::integer,
           finished_at = CASE WHEN e.spent THEN now() END,
           holds_lane = NOT e.spent OR e.blocks,
           locked_by = NULL,
           locked_until = NULL
      FROM expired e
     WHERE j.id = e.id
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
