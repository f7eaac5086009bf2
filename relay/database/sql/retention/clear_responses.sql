-- Clears the stored response bodies of the jobs in `ids` that no longer exist. The attempt rows are kept. A job has at
-- most 50 attempts, so the number of ids bounds the work.
--
-- locks   the attempts, with SKIP LOCKED, so that neither an erasure nor retention waits. orphaned_responses_by_id.sql
--         finds the skipped rows.
-- index   job_pkey; attempt_pkey.
-- order   none.
WITH orphaned AS MATERIALIZED (
    SELECT a.job_id, a.claim
      FROM unnest(%(ids)s::bigint[]) AS i (id)
     CROSS JOIN LATERAL (
           SELECT k.job_id, k.claim FROM outbox.attempt k WHERE k.job_id = i.id AND k.response <> '' FOR UPDATE SKIP LOCKED) a
     WHERE (SELECT true FROM outbox.job j WHERE j.id = i.id) IS NULL
)
UPDATE outbox.attempt a
   SET response = ''
 WHERE a.job_id = ANY (ARRAY(SELECT o.job_id FROM orphaned o))
   AND ((a.job_id, a.claim) IN (SELECT o.job_id, o.claim FROM orphaned o)) IS TRUE
