-- The pending jobs of all endpoints by their due time, for endpoint_newest.sql. Built as index_job_tenant.sql builds.
--
-- locks   SHARE UPDATE EXCLUSIVE on outbox.job, which no producer and no replica waits for.
SET lock_timeout = 0;
DROP INDEX CONCURRENTLY IF EXISTS outbox.job_endpoint_due;
CREATE INDEX CONCURRENTLY job_endpoint_due ON outbox.job (run_at)
 WHERE status = 'pending' AND starts_with(destination, 'ep.')
