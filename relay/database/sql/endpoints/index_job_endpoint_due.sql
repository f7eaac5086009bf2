-- Builds the index of pending endpoint jobs by due time, which endpoint_poll.sql uses. See index_job_tenant.sql for how
-- the statements run. Names are schema-qualified, because behind a pooler the application's search_path applies.
--
-- locks   SHARE UPDATE EXCLUSIVE on outbox.job, which blocks neither producers nor replicas.
DROP INDEX CONCURRENTLY IF EXISTS outbox.job_endpoint_due;
CREATE INDEX CONCURRENTLY job_endpoint_due ON outbox.job (run_at)
 WHERE status OPERATOR(pg_catalog.=) 'pending' AND pg_catalog.starts_with(destination, 'ep.')
