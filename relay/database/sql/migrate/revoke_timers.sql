-- Runs in the transaction in which producers first get timers, and takes them back if the job table has row-level
-- security. A timer's job is inserted as the owner, so it would bypass the producers' policies.
--
-- locks   none that anybody waits for.
DO $$
BEGIN
    IF (SELECT c.relrowsecurity FROM pg_catalog.pg_class c WHERE c.oid = 'outbox.job'::pg_catalog.regclass) THEN
        REVOKE EXECUTE ON FUNCTION outbox.schedule, outbox.unschedule FROM outbox_producer;
    END IF;
END
$$
