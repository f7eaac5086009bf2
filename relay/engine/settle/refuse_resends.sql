-- Ends the resend of delivered jobs that the receiver keeps rejecting as duplicates, which would otherwise block their
-- entities' new jobs until their attempts run out. Returns the ids of the jobs that are `done` again.
--
-- A job is refused once the last three requests since it was resent have returned 409. Receivers also return 409 while
-- an earlier request is still being processed, and that request may yet fail. The 409s must therefore have lasted for
-- `wait_s`, unless the job has no attempts left. If any request got no response or a gateway's error, the receiver may
-- really be processing it, so `unanswered_wait_s` applies instead. Otherwise, the first 409 is enough once the resend
-- has been stopped.
--
-- Runs in the settle transaction, after settle.sql and the endpoints' health update, and before settle_lanes.sql.
--
-- fence   The job's last attempt was recorded by this transaction.
-- locks   The endpoints, SKIP LOCKED. settle.sql has already locked the jobs.
-- index   job_pkey; attempt_pkey; redrive_pkey; replay_running and replay_job_pkey; delivery_pkey; endpoint_pkey.
-- order   By id.
WITH ended AS MATERIALIZED (
    SELECT j.id, j.entity_key, false AS only_replayed,
           (SELECT p.id FROM outbox.replay p WHERE p.ended_at IS NULL AND p.destination = j.destination) AS replay_id,
           'refusal' AS verb, 'the receiver kept returning 409, so the resend has ended' AS why
      FROM unnest(%(ids)s::bigint[]) AS i (id)
     CROSS JOIN LATERAL (
           -- A replay sets `scheduled_at` instead of recording a redrive.
           SELECT k.id, k.destination, k.entity_key, k.claims, k.status,
                  (SELECT d.resend = 'stopped' FROM \ir last_delivery.sql d) AS is_stopped,
                  greatest(k.created_at, k.scheduled_at, \ir redriven_at.sql) AS resent_at
             FROM outbox.job k
            WHERE k.id = i.id AND (k.status IN ('pending', 'dead')) IS TRUE
            LIMIT 1) j
     CROSS JOIN LATERAL (
           SELECT count(*) FILTER (WHERE a.is_conflict) AS conflicts,
                  now() - min(a.failed_at) FILTER (WHERE a.is_conflict) AS lasted,
                  bool_or(a.claim = j.claims AND a.failed_at = now()) AS is_settled,
                  bool_or(a.may_be_processing) AS may_be_processing
             FROM (SELECT b.claim, b.failed_at,
                          bool_and(b.status IS NOT DISTINCT FROM 409) OVER (ORDER BY b.claim DESC) AS is_conflict,
                          b.error_class = ANY (%(unanswered_classes)s::text[])
                          OR b.status = ANY (%(unanswered_statuses)s::integer[]) AS may_be_processing
                     FROM outbox.attempt b
                    WHERE b.job_id = j.id AND (b.failed_at >= j.resent_at) IS TRUE) a) h
     WHERE h.is_settled AND h.conflicts > 0
       AND CASE WHEN j.is_stopped AND h.may_be_processing IS NOT TRUE THEN true
                WHEN h.conflicts < 3 THEN false
                WHEN j.status = 'dead' THEN true
                WHEN h.may_be_processing THEN h.lasted >= %(unanswered_wait_s)s::float8 * interval '1 s'
                ELSE h.lasted >= %(wait_s)s::float8 * interval '1 s' END
),
\ir restore_delivery.sql
SELECT r.id FROM restored r
