-- Revokes the producers' access to timers if outbox.job has row-level security. A timer inserts its job as the table
-- owner, which would bypass the producers' policies. Runs in the same transaction that first grants the access.
--
-- locks   none that block other sessions.
DO $$
BEGIN
    IF (SELECT c.relrowsecurity FROM pg_catalog.pg_class c WHERE c.oid = 'outbox.job'::pg_catalog.regclass) THEN
        REVOKE EXECUTE ON FUNCTION outbox.schedule, outbox.unschedule FROM outbox_producer;
    END IF;
END
$$
