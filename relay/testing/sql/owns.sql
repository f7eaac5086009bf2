-- Returns whether this job exists and is newer than the result of newest.sql. An endpoint is not told the id.
--
-- locks   none.
-- index   none: a test database is small.
SELECT EXISTS (SELECT
                 FROM outbox.job j
                WHERE coalesce(j.id = %(id)s, starts_with(j.destination, 'ep.')) AND j.idempotency_key = %(key)s
                  AND (j.id > %(newest_id)s OR j.created_at > %(newest_at)s))
