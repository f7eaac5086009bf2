-- The id that lies `width` jobs after `after_id`. No row if fewer jobs follow.
--
-- locks   none.
-- index   job_pkey.
SELECT j.id FROM outbox.job j WHERE j.id > %(after_id)s::bigint ORDER BY j.id OFFSET %(width)s::bigint - 1 LIMIT 1
