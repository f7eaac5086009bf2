-- Finds dead jobs to resend. Scans an endpoint's next `batch_size` dead jobs after the id `after`, and returns the ids
-- of up to `limit` jobs that died at or after `since`, belong to `tenant`, and have a topic that is still in the
-- catalog. `last_scanned` is the cursor for the next batch, or null at the end.
--
-- locks   none; redrive.sql checks the status again.
-- index   job_dead; topic_pkey.
-- order   id.
WITH scanned AS MATERIALIZED (
    SELECT j.id, j.tenant, j.topic, j.finished_at
      FROM outbox.job j
     WHERE j.status = 'dead' AND (j.destination, j.id) > (%(name)s::text, %(after)s::bigint)
       AND j.destination <= %(name)s::text
     ORDER BY j.destination, j.id
     LIMIT %(batch_size)s
)
SELECT ARRAY(SELECT s.id
               FROM scanned s
              WHERE s.tenant = %(tenant)s::text AND s.finished_at >= %(since)s::timestamptz
                AND EXISTS (SELECT FROM outbox.topic t WHERE t.name = s.topic)
              ORDER BY s.id
              LIMIT %(limit)s) AS ids,
       (SELECT max(s.id) FROM scanned s HAVING count(*) = %(batch_size)s) AS last_scanned
