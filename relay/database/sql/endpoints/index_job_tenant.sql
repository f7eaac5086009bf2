-- The jobs of a tenant, for listing and erasing. The statements run one by one, outside of a transaction. The first
-- drops what an interrupted build has left. A build waits for all older transactions, and nobody waits for it.
--
-- locks   SHARE UPDATE EXCLUSIVE on outbox.job, which no producer and no replica waits for.
DROP INDEX CONCURRENTLY IF EXISTS outbox.job_tenant;
CREATE INDEX CONCURRENTLY job_tenant ON outbox.job (tenant, id) WHERE tenant IS NOT NULL
