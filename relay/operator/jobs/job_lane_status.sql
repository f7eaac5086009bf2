-- The destination, entity key and status of a job. The first two never change once they are set.
--
-- locks   none.
-- index   job_pkey.
SELECT j.destination, j.entity_key, j.status FROM outbox.job j WHERE j.id = %(id)s
