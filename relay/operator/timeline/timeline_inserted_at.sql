-- Returns the insertion time of the first job whose id is at least `id`. It shows how far back in time a scan by id has
-- reached.
--
-- locks   none.
-- index   job_pkey, one row.
SELECT j.created_at FROM outbox.job j WHERE j.id >= %(id)s::bigint ORDER BY j.id LIMIT 1
