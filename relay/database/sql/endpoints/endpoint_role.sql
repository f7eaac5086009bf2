-- The role of applications that manage endpoints in SQL. It can read an endpoint's settings and state, but none of its
-- credentials.
--
-- locks   none that anybody waits for.
DO $$
BEGIN
    IF to_regrole('outbox_endpoints') IS NULL THEN
        BEGIN
            CREATE ROLE outbox_endpoints NOLOGIN;
        EXCEPTION WHEN duplicate_object OR unique_violation THEN
            NULL; -- Another database of this cluster is being migrated at this moment.
        END;
    END IF;
    GRANT USAGE ON SCHEMA outbox TO outbox_endpoints;
    GRANT EXECUTE ON FUNCTION outbox.add_endpoint, outbox.change_endpoint, outbox.delete_endpoint TO outbox_endpoints;
    GRANT SELECT (name, description, example) ON outbox.topic TO outbox_endpoints;
    GRANT SELECT (name, tenant, idempotency_key, created_at, description, topics, filter, on_dead, origin, fault, state,
                  state_since, state_by, state_why, missed_from, missed_until, failing_since, failing_why, probe_at,
                  collects_until)
       ON outbox.endpoint TO outbox_endpoints;
END
$$
