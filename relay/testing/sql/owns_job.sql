-- Returns whether this job exists and is newer than the result of job_watermark.sql. An endpoint is not told the id.
--
-- locks   none.
-- index   job_pkey; none without an id, so running.sql is asked first.
SELECT EXISTS (SELECT
                 FROM outbox.job j
                WHERE (j.id = %(id)s OR (%(id)s::bigint IS NULL AND starts_with(j.destination, 'ep.')))
                  AND j.idempotency_key = %(key)s AND (j.id > %(newest_id)s OR j.created_at > %(newest_at)s))
