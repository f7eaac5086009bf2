-- Grants EXECUTE on the forwarder functions (see create_forwarder.sql) to PUBLIC, after a restore without privileges.
--
-- locks   none that block other sessions.
DO $$
DECLARE
    forwarder regprocedure;
BEGIN
    FOR forwarder IN
        SELECT p.oid
          FROM pg_proc p
         WHERE p.pronamespace = 'outbox'::regnamespace AND p.proname ~ '_before_[0-9]{4}$' AND NOT p.prosecdef
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', forwarder);
    END LOOP;
END
$$
