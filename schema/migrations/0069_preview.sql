-- Adds the functions that tell a table's owner who will receive a snapshot, and about how many rows it will send.
--
-- why:          the owner cannot read outbox.destination, and outbox.capture_subscribers combines all three topics
-- locks:        none on existing tables
-- old replicas: may run
-- transaction:  one

-- Returns the sorted names of the destinations that a snapshot would be sent to, with 'ep.*' for customer endpoints.
-- The array is empty if `destination` is not registered or is retired.
CREATE FUNCTION outbox.snapshot_recipients(tbl regclass, destination text) RETURNS text[]
    LANGUAGE plpgsql STABLE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    created text := outbox.snapshot_topic(tbl) || '.created';
BEGIN
    IF destination IS NOT NULL THEN
        RETURN ARRAY(SELECT d.name FROM outbox.destination d WHERE d.name = destination AND d.retired_at IS NULL);
    END IF;
    RETURN outbox.subscribers(created)
           || ARRAY(SELECT 'ep.*' FROM outbox.topic t
                     WHERE t.name = created AND t.routed AND outbox.capture_definition(tbl) ->> 'tenant' IS NOT NULL);
END
$$;

-- Counts a table's rows, but stops at `cap`. The planner's estimate is not enough for a small table, which autovacuum
-- may never analyze. A snapshot usually omits inheriting tables, so the count omits them too.
--
-- locks   ACCESS SHARE on the table.
CREATE FUNCTION outbox.snapshot_count(tbl regclass, cap integer) RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
    -- The same settings as outbox.snapshot_step, so that both fail for the same reasons.
    SET row_security = off SET lock_timeout = '250ms' SET jit = off
AS $$
DECLARE
    total bigint;
BEGIN
    EXECUTE format('SELECT count(*) FROM (SELECT FROM %s %s LIMIT $1) t',
                   (SELECT 'ONLY' FROM pg_class c WHERE c.oid = tbl AND c.relkind = 'r'), tbl)
       INTO total USING cap;
    RETURN total;
END
$$;

REVOKE EXECUTE ON FUNCTION outbox.snapshot_recipients, outbox.snapshot_count FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.snapshot_recipients, outbox.snapshot_count TO outbox_producer;
