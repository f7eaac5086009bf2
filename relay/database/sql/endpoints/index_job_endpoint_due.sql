-- The pending jobs of all endpoints by their due time, for endpoint_poll.sql. Built as index_job_tenant.sql builds.
-- Behind a pooler the search_path is the application's, so the names have their schema.
--
-- locks   SHARE UPDATE EXCLUSIVE on outbox.job, which no producer and no replica waits for.
DROP INDEX CONCURRENTLY IF EXISTS outbox.job_endpoint_due;
CREATE INDEX CONCURRENTLY job_endpoint_due ON outbox.job (run_at)
 WHERE status OPERATOR(pg_catalog.=) 'pending' AND pg_catalog.starts_with(destination, 'ep.')
