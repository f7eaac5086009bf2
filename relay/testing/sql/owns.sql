-- Returns whether this job exists and is newer than the result of newest.sql.
--
-- locks   none.
-- index   job_pkey.
SELECT EXISTS (SELECT
                 FROM outbox.job j
                WHERE j.id = %(id)s AND j.idempotency_key = %(key)s
                  AND (j.id > %(newest_id)s OR j.created_at > %(newest_at)s))
