-- Returns a job's destination, entity key and status. The destination and entity key never change once set.
--
-- locks   none.
-- index   job_pkey.
SELECT j.destination, j.entity_key, j.status FROM outbox.job j WHERE j.id = %(id)s
