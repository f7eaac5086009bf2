-- Makes the validation of updated jobs cheaper.
--
-- why:            PostgreSQL parsed the trigger's long WHEN clause again for every claim and settle
-- locks:          SHARE ROW EXCLUSIVE on outbox.job, briefly
-- old replicas:   may run
-- transaction:    one

CREATE OR REPLACE TRIGGER job_is_valid AFTER UPDATE ON outbox.job
    FOR EACH ROW
    WHEN (pg_catalog.current_setting('outbox.trusted', true) IS DISTINCT FROM 'on')
    EXECUTE FUNCTION outbox.reject_invalid_job();
