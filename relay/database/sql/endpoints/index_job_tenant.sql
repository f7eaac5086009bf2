-- Builds the index for listing and erasing a tenant's jobs. The statements run separately, outside of a transaction.
-- The DROP removes any invalid index left by an interrupted build. The build waits for all older transactions.
--
-- locks   SHARE UPDATE EXCLUSIVE on outbox.job, which blocks neither producers nor replicas.
DROP INDEX CONCURRENTLY IF EXISTS outbox.job_tenant;
CREATE INDEX CONCURRENTLY job_tenant ON outbox.job (tenant, id) WHERE tenant IS NOT NULL
