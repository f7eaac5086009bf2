-- Routes the jobs that a tool loads without triggers, replaces advisory locks by rows, and records erased tenants. It also
-- switches JIT compilation off in the functions whose plans would be compiled at each call.
--
-- why:          a loaded job waited unseen; a producer could take the advisory lock of a destination or a tenant; and a
--               job of an open transaction outlived the erasure of its tenant
-- locks:        SHARE ROW EXCLUSIVE on outbox.job, for the trigger
-- old replicas: may run
-- transaction:  one

CREATE TRIGGER job_route_loaded BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (CASE WHEN pg_catalog.current_setting('session_replication_role') <> 'replica' THEN false
               WHEN NEW.created_at = pg_catalog.now() AND NEW.status = 'pending' AND NEW.claims = 0
                    AND (pg_catalog.pg_trigger_depth() > 0 OR pg_catalog.starts_with(NEW.destination, 'ep.') IS NOT TRUE)
               THEN pg_catalog.set_config('outbox.inserter', current_user, true) IS NOT NULL
               ELSE NOT outbox.check_job(
                   NEW.status, NEW.holds_lane, NEW.attempts, NEW.claims, NEW.run_at, NEW.locked_until, NEW.finished_at,
                   NEW.locked_by, NEW.priority, NEW.max_attempts, NEW.created_at, NEW.scheduled_at,
                   CASE WHEN NEW.destination IS NULL AND NEW.status = 'pending' THEN '*'
                        ELSE nullif(NEW.destination, '') END,
                   NEW.entity_key, num_nonnulls(NEW.payload, NEW.body))
          END)
    EXECUTE FUNCTION outbox.route();

ALTER TABLE outbox.job ENABLE REPLICA TRIGGER job_route_loaded;

CREATE TABLE outbox.mutex (
    kind text NOT NULL, -- 'destination' for total_locks.sql, or 'tenant' for outbox.add_endpoint
    name text NOT NULL,
    CONSTRAINT mutex_pkey PRIMARY KEY (kind, name)
);

COMMENT ON TABLE outbox.mutex IS 'Rows that exist only to be locked.';

CREATE FUNCTION outbox.try_lock(key bigint) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF pg_try_advisory_xact_lock(key) THEN
        RETURN true;
    END IF;
    -- A prepared transaction has no session, and is never a replica's.
    RETURN EXISTS (SELECT
                     FROM pg_locks l
                     LEFT JOIN pg_stat_activity a ON a.pid = l.pid
                    WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted
                      AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
                      AND ((l.classid::bigint << 32) | l.objid::bigint) = key
                      AND (l.pid IS NULL
                           OR NOT (has_table_privilege(a.usesysid, 'outbox.job', 'UPDATE')
                                   OR pg_has_role(a.usesysid, to_regrole('outbox_relay'), 'MEMBER'))));
END
$$;

CREATE OR REPLACE FUNCTION outbox.add_endpoint(
    tenant          text,
    url             text,
    topics          text[] DEFAULT '{*}',
    description     text   DEFAULT NULL,
    headers         jsonb  DEFAULT NULL,
    filter          json   DEFAULT NULL,
    on_dead         text   DEFAULT NULL,
    secret          text   DEFAULT NULL,
    idempotency_key text   DEFAULT NULL,
    actor           text   DEFAULT NULL,
    why             text   DEFAULT NULL
) RETURNS text
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    most integer := (SELECT s.max_per_tenant FROM outbox.endpoint_setting s WHERE s.enabled);
    origin text := lower(substring(url FROM '^[^/]*//[^/?]*'));
    -- The first eight and the last twelve digits of a UUID are random.
    name text := 'ep.' || regexp_replace(gen_random_uuid()::text, '-.*-', '');
    earlier text;
    slots integer[];
BEGIN
    IF most IS NULL THEN
        RAISE EXCEPTION 'endpoints are not enabled'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'endpoints_are_enabled',
                  HINT = 'Add the section `endpoints` to the configuration, then run `relay migrate` and `relay sync`.';
    ELSIF (octet_length(tenant) BETWEEN 1 AND 255) IS NOT TRUE THEN
        PERFORM outbox.refuse_argument('tenant', 'endpoint_tenant_is_valid', 'expected 1 to 255 bytes');
    ELSIF octet_length(secret) NOT BETWEEN 8 AND 256 THEN
        PERFORM outbox.refuse_argument('secret', 'endpoint_secret_is_valid', 'expected 8 to 256 characters');
    ELSIF octet_length(idempotency_key) NOT BETWEEN 1 AND 255 THEN
        PERFORM outbox.refuse_argument('idempotency_key', 'endpoint_idempotency_key_is_valid', 'expected 1 to 255 bytes');
    END IF;
    topics := coalesce(topics, '{*}');
    PERFORM outbox.check_endpoint(coalesce(url, ''), topics, description, headers, filter, on_dead);

    -- Additions for one tenant take turns: an INSERT of the same key waits for this transaction, though the row is deleted.
    INSERT INTO outbox.mutex (kind, name) VALUES ('tenant', tenant);
    DELETE FROM outbox.mutex m WHERE m.kind = 'tenant' AND m.name = tenant;
    SELECT min(e.name) FILTER (WHERE e.idempotency_key = idempotency_key), coalesce(array_agg(e.slot), '{}')
      INTO earlier, slots
      FROM outbox.endpoint e
     WHERE e.tenant = tenant;
    IF earlier IS NOT NULL THEN
        RETURN earlier;
    ELSIF cardinality(slots) >= most THEN
        PERFORM outbox.refuse_argument('tenant', 'endpoint_tenant_has_room',
                                       format('has too many endpoints; the maximum is %s, so delete one first', most));
    END IF;

    -- If this transaction's snapshot is older than another addition, ON CONFLICT raises a serialization failure.
    INSERT INTO outbox.endpoint (name, tenant, slot, idempotency_key, description, topics, filter, on_dead, origin,
                                 unsealed, changed)
    VALUES (name, tenant, (SELECT min(s.slot) FROM generate_series(1, most) AS s (slot) WHERE s.slot <> ALL (slots)),
            idempotency_key, coalesce(description, ''), topics, CASE WHEN json_typeof(filter) = 'object' THEN filter END,
            coalesce(on_dead, 'skip'), origin,
            jsonb_strip_nulls(jsonb_build_object('url', url, 'headers', headers, 'secret', secret)), true)
        ON CONFLICT ON CONSTRAINT endpoint_slot DO NOTHING;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'another transaction has added an endpoint for this tenant; try again'
            USING ERRCODE = 'serialization_failure';
    END IF;
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    VALUES (coalesce(nullif(actor, ''), session_user), 'endpoint add', name,
            jsonb_strip_nulls(jsonb_build_object('tenant', tenant, 'origin', origin, 'topics', topics, 'why', why)));
    RETURN name;
END
$$;

CREATE TABLE outbox.erasure (
    tenant    text        NOT NULL,
    erased_at timestamptz NOT NULL, -- every transaction that could see the tenant's endpoints began before this time
    awaited   text[],               -- the transactions that were open then; NULL when no job is left to erase
    CONSTRAINT erasure_pkey PRIMARY KEY (tenant)
);

CREATE INDEX erasure_unfinished ON outbox.erasure (tenant) WHERE awaited IS NOT NULL;

COMMENT ON TABLE outbox.erasure IS 'When a tenant was last erased. Its earlier jobs belong to no later tenant.';

CREATE FUNCTION outbox.endpoints_since(tenant text, topic text, created_at timestamptz) RETURNS text[]
    LANGUAGE plpgsql
    STABLE
    STRICT
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
AS $$
DECLARE
    names text[] := outbox.endpoints_of(tenant, topic);
BEGIN
    IF created_at <= (SELECT x.erased_at FROM outbox.erasure x WHERE x.tenant = endpoints_since.tenant) THEN
        RETURN names[1:0]; -- empty, or NULL for a topic outside the catalogue
    END IF;
    RETURN names;
END
$$;

CREATE OR REPLACE FUNCTION outbox.route_unrouted(ids bigint[]) RETURNS TABLE (id bigint, destinations text[])
    LANGUAGE sql
    VOLATILE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
    WITH wanted AS MATERIALIZED (
        SELECT w.id, outbox.subscribers(w.topic) || e.names AS names, e.names IS NOT NULL AS in_catalogue
          FROM outbox.job w
         CROSS JOIN LATERAL outbox.endpoints_since(w.tenant, w.topic, w.created_at) AS e (names)
         WHERE w.id = ANY (route_unrouted.ids) AND w.status = 'unrouted'
         ORDER BY w.id
    ),
    locked AS MATERIALIZED (
        SELECT w.names, j.*
          FROM wanted w
         CROSS JOIN LATERAL (
               SELECT k.* FROM outbox.job k WHERE k.id = w.id AND k.status = 'unrouted' FOR UPDATE
               ) j
         WHERE cardinality(w.names) > 0 OR w.in_catalogue
    ),
    routed AS (
        UPDATE outbox.job j
           SET status = 'pending',
               destination = (SELECT l.names[1] FROM locked l WHERE l.id = j.id)
         WHERE j.id = ANY (ARRAY(SELECT l.id FROM locked l WHERE cardinality(l.names) > 0))
    ),
    unwanted AS (
        UPDATE outbox.job j
           SET status = 'discarded', discard_reason = 'no subscriber', holds_lane = false, finished_at = now()
         WHERE j.id = ANY (ARRAY(SELECT l.id FROM locked l WHERE cardinality(l.names) = 0))
    ),
    -- An unrouted job does not expire, so its row may be gone.
    noted AS (
        INSERT INTO outbox.expiry (check_at, job_id)
        SELECT now(), l.id FROM locked l WHERE l.expires_at IS NOT NULL
            ON CONFLICT DO NOTHING
    ),
    copied AS (
        INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, created_at, run_at, scheduled_at,
                                priority, max_attempts, content_type, traceparent, tracestate, headers, payload, body,
                                expires_at, tenant)
        SELECT n.name, l.topic, l.entity_key, l.idempotency_key, l.created_at, l.run_at, l.scheduled_at,
               l.priority, l.max_attempts, l.content_type, l.traceparent, l.tracestate, l.headers, l.payload, l.body,
               l.expires_at, l.tenant
          FROM locked l
         CROSS JOIN unnest(l.names[2:]) AS n (name)
         ORDER BY l.id, n.name
    )
    SELECT l.id, l.names FROM locked l WHERE cardinality(l.names) > 0
$$;

ALTER FUNCTION outbox.change_endpoint SET jit = off;
ALTER FUNCTION outbox.delete_endpoint SET jit = off;
ALTER FUNCTION outbox.longest_wait_s SET jit = off;

REVOKE EXECUTE ON FUNCTION outbox.try_lock, outbox.endpoints_since FROM PUBLIC;
GRANT SELECT, INSERT, UPDATE ON outbox.mutex, outbox.erasure TO outbox_relay;
GRANT INSERT ON outbox.routing_failure TO outbox_relay;
GRANT SELECT ON outbox.mutex, outbox.erasure TO outbox_reader;
GRANT EXECUTE ON FUNCTION outbox.try_lock, outbox.endpoints_since TO outbox_relay;
