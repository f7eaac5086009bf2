-- When the first job from `id` on was inserted, which tells how far back a search by id has come.
--
-- locks   none.
-- index   job_pkey, one row.
SELECT j.created_at FROM outbox.job j WHERE j.id >= %(id)s::bigint ORDER BY j.id LIMIT 1
