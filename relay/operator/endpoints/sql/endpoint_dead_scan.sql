-- Scans `batch_size` dead jobs of an endpoint after the id `after`. Returns the ids of up to `limit` that have died since a
-- time and may still be sent there, and the last id scanned if more may follow.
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
