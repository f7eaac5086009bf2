-- Returns whether a job exists and belongs to the current test (see job_watermark.sql). `id` is NULL for a request to
-- an endpoint, which by default does not include the job id.
--
-- locks   none.
-- index   job_pkey; none if `id` is NULL, which is why the caller tries running.sql first.
SELECT EXISTS (SELECT
                 FROM outbox.job j
                WHERE (j.id = %(id)s OR (%(id)s::bigint IS NULL AND starts_with(j.destination, 'ep.')))
                  AND j.idempotency_key = %(key)s AND (j.id > %(newest_id)s OR j.created_at > %(newest_at)s))
