-- Scans `limit` attempts after the keyset cursor (`job_id`, `claim`) for response bodies whose job has been deleted.
-- Returns the `ids` of those jobs and the cursor of the last attempt scanned, or no row if no attempts remain.
--
-- locks   none; clear_responses.sql checks again.
-- index   attempt_pkey; job_pkey, once per job that has a response body.
-- order   job_id, claim.
WITH scanned AS MATERIALIZED (
    SELECT a.job_id, a.claim, a.response <> '' AS has_response
      FROM outbox.attempt a
     WHERE (a.job_id, a.claim) > (%(job_id)s::bigint, %(claim)s::integer)
     ORDER BY a.job_id, a.claim
     LIMIT %(limit)s
),
with_response AS MATERIALIZED (
    SELECT DISTINCT s.job_id FROM scanned s WHERE s.has_response
)
SELECT l.job_id, l.claim, (SELECT count(*) FROM scanned) AS scanned,
       ARRAY(SELECT r.job_id
               FROM with_response r
              WHERE (SELECT true FROM outbox.job j WHERE j.id = r.job_id) IS NULL
              ORDER BY r.job_id) AS ids
  FROM (SELECT s.job_id, s.claim FROM scanned s ORDER BY s.job_id DESC, s.claim DESC LIMIT 1) l
