-- Tenants own endpoints: destinations whose URL, topics and secrets are rows. Nothing changes until `relay sync` enables
-- them.
--
-- why:          a product whose customers enter their own URLs could not use the relay
-- locks:        ACCESS EXCLUSIVE on outbox.job and outbox.replica, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.job ADD COLUMN tenant text;

COMMENT ON COLUMN outbox.job.discard_reason IS
    'Why the relay has discarded the job, such as expired, superseded or filtered. Null if a person has.';
COMMENT ON COLUMN outbox.job.tenant IS 'The application''s id of a customer. Only its endpoints can get the job.';

GRANT INSERT (tenant) ON outbox.job TO outbox_producer;

ALTER TABLE outbox.replica ADD COLUMN knows_endpoints boolean NOT NULL DEFAULT false;

CREATE TABLE outbox.endpoint_setting (
    latest         boolean NOT NULL DEFAULT true, -- the key has only one value, so the table has at most one row
    enabled        boolean NOT NULL,
    max_per_tenant integer NOT NULL,
    insecure_http  boolean NOT NULL,
    generation     bigint  NOT NULL,
    CONSTRAINT endpoint_setting_pkey PRIMARY KEY (latest),
    CONSTRAINT endpoint_setting_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.endpoint_setting IS 'The settings that the functions for endpoints need. Written by `relay sync`.';

CREATE TABLE outbox.topic (
    name        text    NOT NULL,
    description text    NOT NULL,
    example     json,
    patterns    text[]  NOT NULL, -- all that match it: for order.paid these are order.paid, order.* and *
    routed      boolean NOT NULL, -- a copy of endpoint_setting.enabled, so that an INSERT reads one table less
    CONSTRAINT topic_pkey PRIMARY KEY (name),
    CONSTRAINT topic_is_not_the_relays CHECK (NOT starts_with(name, 'relay.'))
);

COMMENT ON TABLE outbox.topic IS 'The catalogue: the only topics that endpoints can receive. Written by `relay sync`.';

CREATE TABLE outbox.endpoint (
    name            text             NOT NULL,
    tenant          text             NOT NULL,
    slot            integer          NOT NULL,                -- 1 to max_per_tenant
    idempotency_key text,                                     -- the caller's own key for adding it
    created_at      timestamptz      NOT NULL DEFAULT now(),
    description     text             NOT NULL DEFAULT '',
    topics          text[]           NOT NULL,
    filter          json,
    on_dead         text             NOT NULL DEFAULT 'skip',

    -- The URL, the headers and the signing secrets are encrypted in `sealed`, with the key `key_id`. The functions below
    -- cannot encrypt, so they leave a change in `unsealed` for a replica. Nothing is sent meanwhile, and neither if the
    -- replica then finds a `fault` in it.
    origin          text             NOT NULL,                -- the scheme, host and port of the URL
    key_id          text,
    sealed          bytea,
    unsealed        jsonb,
    fault           text,

    state           text             NOT NULL DEFAULT 'active',
    state_since     timestamptz      NOT NULL DEFAULT now(),
    state_by        text             NOT NULL DEFAULT 'tenant',
    state_why       text,
    missed_from     timestamptz,                              -- the last period in which it was disabled
    missed_until    timestamptz,

    -- A replica sends a job only if the claim has returned the version that the replica has cached.
    version         bigint           NOT NULL DEFAULT 1,
    changed         boolean          NOT NULL DEFAULT false,  -- a replica has to seal it, or to look for due jobs

    -- Settles write these columns (endpoint_outcomes.sql).
    failures        integer          NOT NULL DEFAULT 0,      -- in a row
    failing_since   timestamptz,                              -- the first failed attempt after the last delivery
    failing_why     text,
    failed_at       timestamptz,
    retry_at        timestamptz,                              -- when the next attempt was planned
    failed_for_s    double precision NOT NULL DEFAULT 0,      -- without the time by which attempts were late
    failing         boolean          NOT NULL DEFAULT false,  -- relay.endpoint.failing has been written
    probing         boolean          NOT NULL DEFAULT false,  -- it gets one request at a time, at `probe_at`
    probe_at        timestamptz,                              -- NULL while probing: as soon as a job is due

    CONSTRAINT endpoint_pkey PRIMARY KEY (name),
    -- Routing reads this index. It also keeps the limit against two additions that do not see each other.
    CONSTRAINT endpoint_slot UNIQUE (tenant, slot),
    CONSTRAINT endpoint_name_is_generated CHECK (name ~ '^ep[.][0-9a-f]{20}$'),
    CONSTRAINT endpoint_on_dead_is_block_or_skip CHECK (on_dead IN ('block', 'skip')),
    CONSTRAINT endpoint_state_is_known CHECK (state IN ('active', 'paused', 'disabled')),
    CONSTRAINT endpoint_state_by_is_known CHECK (state_by IN ('tenant', 'operator', 'relay'))
) WITH (
    autovacuum_vacuum_scale_factor = 0.02
);

CREATE INDEX endpoint_changed ON outbox.endpoint (name) WHERE changed;
CREATE INDEX endpoint_probe ON outbox.endpoint (probe_at) WHERE probe_at IS NOT NULL;
CREATE INDEX endpoint_paused ON outbox.endpoint (state_since) WHERE state = 'paused';

COMMENT ON TABLE outbox.endpoint IS 'A destination that a tenant owns. Applications change it through functions.';

CREATE TABLE outbox.endpoint_chore (
    name     text        NOT NULL,
    added_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT endpoint_chore_pkey PRIMARY KEY (name, added_at)
);

COMMENT ON TABLE outbox.endpoint_chore IS 'The endpoints whose waiting jobs a replica has to look after. Usually empty.';

CREATE TABLE outbox.tenant_allowance (
    tenant  text        NOT NULL,
    kind    text        NOT NULL, -- such as 'test' or 'resend'
    used    integer     NOT NULL,
    ends_at timestamptz NOT NULL,
    CONSTRAINT tenant_allowance_pkey PRIMARY KEY (tenant, kind)
);

CREATE INDEX tenant_allowance_end ON outbox.tenant_allowance (ends_at);

COMMENT ON TABLE outbox.tenant_allowance IS 'How many tests and resends a tenant has started in the current period.';

CREATE FUNCTION outbox.endpoints_of(tenant text, topic text) RETURNS text[]
    LANGUAGE plpgsql
    STABLE
    STRICT
    SET search_path = pg_catalog, pg_temp
    SET lock_timeout = '250ms'
    SET enable_seqscan = off
    SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    RETURN (SELECT ARRAY(SELECT e.name
                           FROM outbox.endpoint e
                          WHERE e.tenant = endpoints_of.tenant AND e.state <> 'disabled' AND e.topics && t.patterns)
              FROM outbox.topic t
             WHERE t.name = endpoints_of.topic AND t.routed);
END
$$;

COMMENT ON FUNCTION outbox.endpoints_of IS 'The endpoints of a tenant that subscribe to a topic of the catalogue.';

CREATE FUNCTION outbox.endpoint_version(name text, tenant text, topic text) RETURNS bigint
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT CASE WHEN e.tenant = endpoint_version.tenant
                         AND EXISTS (SELECT FROM outbox.topic t WHERE t.name = endpoint_version.topic)
                        THEN e.version ELSE 0 END
              FROM outbox.endpoint e
             WHERE e.name = endpoint_version.name AND e.state = 'active');
END
$$;

CREATE FUNCTION outbox.first_run_at(destination text) RETURNS timestamptz
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT min(j.run_at)
              FROM unnest('{0,1,2,3}'::smallint[]) AS p (priority)
             CROSS JOIN unnest('{f,t}'::boolean[]) AS k (retries)
             CROSS JOIN LATERAL (
                   SELECT d.run_at
                     FROM outbox.job d
                    WHERE d.status = 'pending' AND d.destination = first_run_at.destination
                      AND d.priority = p.priority AND (d.attempts > 0) = k.retries
                    ORDER BY d.run_at, d.id
                    LIMIT 1
                   ) j);
END
$$;

CREATE FUNCTION outbox.after_endpoints(name text) RETURNS text
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN least('eq', (SELECT min(d.name) FROM outbox.destination d WHERE d.name > after_endpoints.name));
END
$$;

CREATE FUNCTION outbox.keep_endpoint() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF (NEW.name, NEW.tenant) <> (OLD.name, OLD.tenant) THEN
        RAISE EXCEPTION 'an endpoint keeps its name and its tenant'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'endpoint_keeps_its_tenant',
                  HINT = 'Add a new endpoint, and delete this one.';
    END IF;
    IF NEW.state <> OLD.state THEN
        NEW.state_since := now();
        NEW.version := OLD.version + 1;
        NEW.changed := NEW.changed OR NEW.state = 'active';
        -- An endpoint that still fails gets a probe at once, and the whole time again before it is disabled.
        NEW.probe_at := NULL;
        NEW.retry_at := NULL;
        NEW.failed_for_s := 0;
        IF OLD.state = 'disabled' THEN
            NEW.missed_from := OLD.state_since;
            NEW.missed_until := now();
        END IF;
    END IF;
    RETURN NEW;
END
$$;

CREATE TRIGGER endpoint_keep BEFORE UPDATE OF name, tenant, state ON outbox.endpoint
    FOR EACH ROW
    EXECUTE FUNCTION outbox.keep_endpoint();

CREATE FUNCTION outbox.announce_endpoint() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF abs(pg_sequence_last_value('outbox.idle') - date_part('epoch', clock_timestamp())) < 15 THEN
        PERFORM pg_notify('outbox', '');
    END IF;
    RETURN NULL;
END
$$;

CREATE TRIGGER endpoint_announce AFTER INSERT OR UPDATE ON outbox.endpoint
    FOR EACH ROW
    WHEN (NEW.changed)
    EXECUTE FUNCTION outbox.announce_endpoint();

CREATE TRIGGER endpoint_chore_announce AFTER INSERT ON outbox.endpoint_chore
    FOR EACH ROW
    EXECUTE FUNCTION outbox.announce_endpoint();

CREATE FUNCTION outbox.check_endpoint(
    url text, topics text[], description text, headers jsonb, filter json, on_dead text
) RETURNS void
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    outside text := (SELECT coalesce(min(quote_nullable(left(p.pattern, 255))), '')
                       FROM unnest(topics[1:101]) AS p (pattern)
                      WHERE NOT EXISTS (SELECT FROM outbox.topic t WHERE p.pattern = ANY (t.patterns)));
    fault text[];
BEGIN
    fault := CASE
        WHEN octet_length(url) > 2048
            THEN ARRAY['url', 'has more than 2048 bytes']
        WHEN url !~* '^https?://[^/?#@]+([/?][^#]*)?$' OR url COLLATE "C" ~ '[^!-~]'
            THEN ARRAY['url', 'expected https://HOST/PATH in ASCII, without a space, user, password or fragment']
        WHEN url ~* '^http:' AND NOT EXISTS (SELECT FROM outbox.endpoint_setting s WHERE s.insecure_http)
            THEN ARRAY['url', 'plain http is not allowed; use https']
        WHEN cardinality(topics) NOT BETWEEN 1 AND 100 OR array_ndims(topics) <> 1
            THEN ARRAY['topics', 'expected a list of 1 to 100 topics; * means all']
        WHEN outside <> ''
            THEN ARRAY['topics', outside || ' matches no topic of the catalogue']
        WHEN octet_length(description) > 1024
            THEN ARRAY['description', 'has more than 1024 bytes']
        WHEN jsonb_typeof(headers) <> 'object' OR headers @? 'strict $.* ? (@.type() != "string")'
            THEN ARRAY['headers', 'expected an object whose values are strings']
        WHEN octet_length(headers::text) > 8192
            THEN ARRAY['headers', 'have more than 8192 bytes']
        WHEN octet_length(filter::text) > 8192
            THEN ARRAY['filter', 'has more than 8192 bytes']
        WHEN json_typeof(filter) NOT IN ('object', 'null')
            THEN ARRAY['filter', 'expected an object such as {"path": "$.total", "gte": 100}']
        WHEN on_dead NOT IN ('skip', 'block')
            THEN ARRAY['on_dead', 'expected skip or block']
    END;
    IF fault IS NOT NULL THEN
        PERFORM outbox.refuse_argument(fault[1], 'endpoint_' || fault[1] || '_is_valid', fault[2]);
    END IF;
END
$$;

CREATE FUNCTION outbox.refuse_argument(argument text, rule text, sentence text) RETURNS void
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION '%: %', argument, sentence
        USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'endpoint', COLUMN = argument, CONSTRAINT = rule;
END
$$;

CREATE FUNCTION outbox.add_endpoint(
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

    -- Additions for one tenant take turns. Producers do not take this lock.
    PERFORM pg_advisory_xact_lock(hashtextextended(tenant, 7236828795));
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

COMMENT ON FUNCTION outbox.add_endpoint IS 'Adds an endpoint for a tenant. Returns its name.';

CREATE FUNCTION outbox.change_endpoint(
    tenant      text,
    name        text,
    url         text   DEFAULT NULL,
    topics      text[] DEFAULT NULL,
    description text   DEFAULT NULL,
    headers     jsonb  DEFAULT NULL,
    filter      json   DEFAULT NULL,
    on_dead     text   DEFAULT NULL,
    state       text   DEFAULT NULL,
    actor       text   DEFAULT NULL,
    why         text   DEFAULT NULL
) RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
AS $$
#variable_conflict use_variable
DECLARE
    origin text := lower(substring(url FROM '^[^/]*//[^/?]*'));
    earlier outbox.endpoint;
    fields text[];
BEGIN
    SELECT * INTO earlier FROM outbox.endpoint e WHERE e.name = name AND e.tenant = tenant FOR UPDATE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the tenant has no such endpoint' USING ERRCODE = 'no_data_found', COLUMN = 'name';
    END IF;
    PERFORM outbox.check_endpoint(url, topics, description, headers, filter, on_dead);
    state := nullif(state, earlier.state);
    IF state NOT IN ('active', 'paused', 'disabled') THEN
        PERFORM outbox.refuse_argument('state', 'endpoint_state_is_valid', 'expected active, paused or disabled');
    ELSIF state IS NOT NULL AND earlier.state = 'disabled' AND earlier.state_by = 'operator' THEN
        PERFORM outbox.refuse_argument('state', 'endpoint_is_not_disabled_by_operator',
                                       'the operator has disabled this endpoint, and only the operator can enable it');
    END IF;
    -- The headers were meant for the old host.
    IF origin <> earlier.origin THEN
        headers := coalesce(headers, '{}');
    END IF;
    fields := ARRAY(SELECT f.field
                      FROM (VALUES ('url', url IS NULL), ('topics', topics IS NULL), ('description', description IS NULL),
                                   ('headers', headers IS NULL), ('filter', filter IS NULL), ('on_dead', on_dead IS NULL),
                                   ('state', state IS NULL)) AS f (field, stays)
                     WHERE NOT f.stays);
    IF cardinality(fields) = 0 THEN
        RETURN;
    END IF;

    UPDATE outbox.endpoint e
       SET topics = coalesce(topics, e.topics),
           description = coalesce(description, e.description),
           filter = CASE WHEN filter IS NULL THEN e.filter WHEN json_typeof(filter) = 'object' THEN filter END,
           on_dead = coalesce(on_dead, e.on_dead),
           origin = coalesce(origin, e.origin),
           unsealed = CASE WHEN fields && '{url,headers,filter}'
                           THEN coalesce(e.unsealed, '{}')
                                || jsonb_strip_nulls(jsonb_build_object('url', url, 'headers', headers))
                           ELSE e.unsealed END,
           -- A repaired endpoint gets its next probe at once.
           probe_at = CASE WHEN NOT fields && '{url,headers}' THEN e.probe_at END,
           state = coalesce(state, e.state),
           state_by = CASE WHEN state IS NULL THEN e.state_by ELSE 'tenant' END,
           state_why = CASE WHEN state IS NULL THEN e.state_why WHEN state <> 'active' THEN left(why, 1024) END,
           version = e.version + 1,
           changed = true
     WHERE e.name = name;
    IF on_dead = 'skip' AND earlier.on_dead = 'block' THEN
        INSERT INTO outbox.endpoint_chore (name) VALUES (name) ON CONFLICT DO NOTHING;
    END IF;
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    VALUES (coalesce(nullif(actor, ''), session_user), 'endpoint change', name,
            jsonb_strip_nulls(jsonb_build_object(
                'tenant', tenant, 'fields', fields, 'origin', origin, 'topics', topics, 'state', state, 'why', why)));
END
$$;

COMMENT ON FUNCTION outbox.change_endpoint IS 'Changes, pauses, resumes, disables or enables an endpoint of a tenant.';

CREATE FUNCTION outbox.delete_endpoint(tenant text, name text, actor text DEFAULT NULL, why text DEFAULT NULL)
    RETURNS boolean
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
AS $$
#variable_conflict use_variable
BEGIN
    DELETE FROM outbox.endpoint e WHERE e.name = name AND e.tenant = tenant;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    INSERT INTO outbox.endpoint_chore (name) VALUES (name) ON CONFLICT DO NOTHING;
    INSERT INTO outbox.operation (actor, verb, destination, detail)
    VALUES (coalesce(nullif(actor, ''), session_user), 'endpoint delete', name,
            jsonb_strip_nulls(jsonb_build_object('tenant', tenant, 'why', why)));
    RETURN true;
END
$$;

COMMENT ON FUNCTION outbox.delete_endpoint IS
    'Deletes an endpoint of a tenant; a replica discards its jobs. Returns false if the tenant has no such endpoint.';

CREATE FUNCTION outbox.tell_endpoint() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET timezone = 'UTC'
AS $$
BEGIN
    IF NEW.failing AND NOT OLD.failing THEN
        PERFORM outbox.write_event('endpoint.failing', NEW.name, json_build_object(
                    'tenant', NEW.tenant, 'origin', NEW.origin, 'since', NEW.failing_since, 'why', NEW.failing_why));
    ELSIF OLD.failing AND NOT NEW.failing THEN
        PERFORM outbox.write_event('endpoint.recovered', NEW.name, json_build_object(
                    'tenant', NEW.tenant, 'origin', NEW.origin));
    END IF;
    IF NEW.state = 'disabled' AND OLD.state <> 'disabled' THEN
        PERFORM outbox.write_event('endpoint.disabled', NEW.name, json_build_object(
                    'tenant', NEW.tenant, 'origin', NEW.origin, 'by', NEW.state_by, 'why', NEW.state_why));
    END IF;
    RETURN NULL;
END
$$;

CREATE TRIGGER endpoint_tell AFTER UPDATE ON outbox.endpoint
    FOR EACH ROW
    WHEN (OLD.failing <> NEW.failing OR OLD.state <> NEW.state)
    EXECUTE FUNCTION outbox.tell_endpoint();

REVOKE EXECUTE ON FUNCTION
    outbox.endpoints_of, outbox.endpoint_version, outbox.first_run_at, outbox.after_endpoints,
    outbox.keep_endpoint, outbox.announce_endpoint, outbox.check_endpoint, outbox.refuse_argument,
    outbox.add_endpoint, outbox.change_endpoint, outbox.delete_endpoint, outbox.tell_endpoint
  FROM PUBLIC;

GRANT SELECT, INSERT, UPDATE         ON outbox.endpoint_setting TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.topic            TO outbox_relay;
GRANT SELECT,         UPDATE         ON outbox.endpoint         TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.endpoint_chore   TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.tenant_allowance TO outbox_relay;

GRANT EXECUTE ON FUNCTION
    outbox.add_endpoint, outbox.change_endpoint, outbox.delete_endpoint,
    outbox.endpoints_of, outbox.endpoint_version, outbox.first_run_at, outbox.after_endpoints
   TO outbox_relay;

GRANT SELECT ON outbox.endpoint_setting, outbox.topic, outbox.endpoint_chore, outbox.tenant_allowance TO outbox_reader;
GRANT SELECT (name, tenant, slot, idempotency_key, created_at, description, topics, filter, on_dead, origin, key_id,
              fault, state, state_since, state_by, state_why, missed_from, missed_until, version, changed, failures,
              failing_since, failing_why, failed_at, retry_at, failed_for_s, failing, probing, probe_at)
   ON outbox.endpoint TO outbox_reader;
GRANT EXECUTE ON FUNCTION outbox.after_endpoints TO PUBLIC, outbox_reader;

-- Every copy of a job keeps its tenant.
CREATE OR REPLACE FUNCTION outbox.route() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    drawn bigint;
    chosen text;
    broken text;
    doubtful boolean;
    subscribers text[];
    endpoints text[];
    fault text;
    remedy text;
    idle bigint;
BEGIN
    <<accept>>
    BEGIN
        -- Steps 1 to 3 would neither change nor refuse a usual row, and this test costs much less than they do. It may
        -- be stricter than the steps, but never more lenient. Texts are compared fastest in the collation "C".
        BEGIN
            EXIT accept WHEN
                NEW.status = 'pending' AND NEW.holds_lane AND NOT NEW.redrive AND NEW.attempts = 0 AND NEW.claims = 0
                AND NEW.locked_until IS NULL AND NEW.finished_at IS NULL AND NEW.locked_by IS NULL
                AND NEW.scheduled_at IS NULL AND NEW.reported_at IS NULL
                AND (NEW.expires_at, NEW.discard_reason, NEW.superseded_by, NEW.revived) IS NULL
                AND NEW.created_at = now() AND NEW.run_at = NEW.created_at
                AND NEW.priority = ANY ('{0,1,2,3}') AND NEW.max_attempts IS NULL
                AND NEW.body IS NULL AND NEW.content_type IS NULL AND NEW.headers IS NULL
                AND (current_setting('outbox.traceparent', true) <> '') IS NOT TRUE
                AND octet_length(NEW.payload::text) <= 1048576
                AND (octet_length(NEW.entity_key) <= 512 AND NEW.entity_key <> '') IS NOT FALSE
                AND (octet_length(NEW.tenant) BETWEEN 1 AND 255) IS NOT FALSE
                AND octet_length(NEW.idempotency_key) <= 255 AND NEW.idempotency_key <> ''
                AND NEW.idempotency_key COLLATE "C" !~ '[^A-Za-z0-9_:/=+@-]'
                AND octet_length(NEW.topic) <= 255 AND NEW.topic COLLATE "C" >= 'A'
                AND NEW.topic COLLATE "C" !~ '[^A-Za-z0-9_.:/-]' AND NOT starts_with(NEW.topic COLLATE "C", 'relay.')
                AND (octet_length(NEW.destination) <= 63 AND NEW.destination COLLATE "C" >= 'a'
                     AND NEW.destination COLLATE "C" !~ '[^a-z0-9_-]') IS NOT FALSE
                AND NEW.id = currval('outbox.job_id_seq');
        EXCEPTION WHEN object_not_in_prerequisite_state THEN
            NULL; -- This session has drawn no id.
        END;

        -- 1. A producer writes only DEFAULT into the relay's columns.
        chosen := CASE
            WHEN NEW.status IS DISTINCT FROM 'pending' THEN 'status'
            WHEN NEW.holds_lane IS NOT TRUE THEN 'holds_lane'
            WHEN NEW.redrive IS NOT FALSE THEN 'redrive'
            WHEN NEW.attempts IS DISTINCT FROM 0 THEN 'attempts'
            WHEN NEW.claims IS DISTINCT FROM 0 THEN 'claims'
            WHEN NEW.locked_until IS NOT NULL THEN 'locked_until'
            WHEN NEW.finished_at IS NOT NULL THEN 'finished_at'
            WHEN NEW.locked_by IS NOT NULL THEN 'locked_by'
            WHEN NEW.created_at IS DISTINCT FROM now() THEN 'created_at'
            WHEN NEW.scheduled_at IS NOT NULL THEN 'scheduled_at'
            WHEN NEW.reported_at IS NOT NULL THEN 'reported_at'
            WHEN NEW.discard_reason IS NOT NULL THEN 'discard_reason'
            WHEN NEW.superseded_by IS NOT NULL THEN 'superseded_by'
            WHEN NEW.revived IS NOT NULL THEN 'revived'
        END;
        IF chosen IS NULL THEN
            -- The default id is drawn just before the trigger fires, so it is the last one that this session has drawn.
            BEGIN
                drawn := currval('outbox.job_id_seq');
            EXCEPTION WHEN object_not_in_prerequisite_state THEN
                NULL; -- This session has drawn none.
            END;
        END IF;
        -- `drawn` is null if another column was chosen.
        IF (NEW.id = drawn) IS NOT TRUE THEN
            IF has_table_privilege(current_setting('outbox.inserter'), TG_RELID, 'INSERT') THEN
                NULL; -- The owner has this privilege, so restores and backfills may set every column.
            ELSIF NEW.id < drawn AND EXISTS (SELECT FROM outbox.job j WHERE j.id = drawn AND j.created_at = now()) THEN
                -- A function among the row's values has inserted a job of its own, after this row's id was drawn.
                NEW.id := nextval('outbox.job_id_seq');
            ELSE
                chosen := coalesce(chosen, 'id');
                RAISE EXCEPTION 'permission denied for table job'
                    USING ERRCODE = 'insufficient_privilege', SCHEMA = 'outbox', TABLE = 'job', COLUMN = chosen,
                          DETAIL = format('Only the relay sets the column "%s".', chosen),
                          HINT = 'Leave the column out, or write DEFAULT.';
            END IF;
        END IF;

        -- 2. ORMs write NULL where they mean the default, a due time in the past means now, and SET LOCAL
        -- outbox.traceparent applies to all jobs of a transaction. A restored row is older than this transaction and
        -- has no such NULL, so it stays as it is.
        IF NEW.run_at IS DISTINCT FROM NEW.created_at OR NEW.priority IS NULL OR NEW.idempotency_key IS NULL
           OR current_setting('outbox.traceparent', true) <> '' THEN
            IF NEW.created_at = now() OR NEW.run_at IS NULL OR NEW.priority IS NULL OR NEW.idempotency_key IS NULL THEN
                NEW.priority := coalesce(NEW.priority, 1);
                NEW.idempotency_key := coalesce(NEW.idempotency_key, gen_random_uuid()::text);
                IF NEW.run_at > NEW.created_at THEN
                    NEW.scheduled_at := NEW.run_at;
                ELSE
                    NEW.run_at := NEW.created_at;
                END IF;
                IF NEW.traceparent IS NULL THEN
                    -- A setting that was local to an earlier transaction is empty in this one, not unknown.
                    NEW.traceparent := nullif(current_setting('outbox.traceparent', true), '');
                    IF NEW.traceparent IS NOT NULL THEN
                        NEW.tracestate := nullif(current_setting('outbox.tracestate', true), '');
                    END IF;
                END IF;
            END IF;
        END IF;

        -- 3. The rules for input. As among constraints, the first broken one in the order of names is reported. A
        -- restore inserts claimed jobs too, which older versions accepted. Lengths are checked apart from characters,
        -- because PostgreSQL is slow to match a bound such as {1,255}. Patterns with a backslash are in dollar quotes,
        -- because the producer's session parses them, whatever its standard_conforming_strings.
        IF NEW.claims = 0 THEN
            broken := CASE
                WHEN octet_length(NEW.entity_key) > 512 OR NEW.entity_key = ''
                    THEN 'job_entity_key_is_1_to_512_bytes'
                WHEN octet_length(NEW.idempotency_key) > 255 OR NEW.idempotency_key ~ $re$^$|[^!-~]|[.,;"\\]$re$
                    THEN 'job_idempotency_key_is_visible_ascii_without_dot'
                WHEN octet_length(NEW.payload::text) > 1048576
                    THEN 'job_payload_is_at_most_1_mib'
                WHEN NOT isfinite(NEW.run_at)
                    THEN 'job_run_at_is_finite'
                WHEN octet_length(NEW.tenant) NOT BETWEEN 1 AND 255
                    THEN 'job_tenant_is_1_to_255_bytes'
                WHEN octet_length(NEW.topic) > 255 OR NEW.topic !~ '^[A-Za-z0-9_][A-Za-z0-9_.:/-]*$'
                    THEN 'job_topic_is_dotted_words'
            END;
            IF NEW.destination IS NOT NULL THEN
                IF octet_length(NEW.destination) > 63 OR NEW.destination !~ '^[a-z0-9][a-z0-9_-]*$' THEN
                    -- Only the owner names an endpoint: in a copy that step 4 makes, or in a row of an earlier time.
                    IF NOT (starts_with(NEW.destination, 'ep.') AND NEW.tenant IS NOT NULL
                            AND (pg_trigger_depth() > 1 OR NEW.created_at <> now())
                            AND pg_has_role(current_setting('outbox.inserter'), current_user, 'USAGE')) THEN
                        broken := 'job_destination_is_a_lower_case_name';
                    END IF;
                END IF;
            END IF;
            IF NEW.body IS NOT NULL OR NEW.content_type IS NOT NULL OR NEW.headers IS NOT NULL THEN
                broken := least(broken COLLATE "C", CASE
                    WHEN NEW.body IS NOT NULL AND NEW.content_type IS NULL
                        THEN 'job_body_needs_a_content_type'
                    WHEN octet_length(NEW.content_type) > 255 OR NEW.content_type !~ '^[!-~]([ -~]*[!-~])?$'
                        THEN 'job_content_type_is_a_header_value'
                    WHEN NEW.headers @? '$.keyvalue().key ? (!(@ like_regex "^[-!#$%&''*+.^_`|~0-9A-Za-z]{1,128}$"))'
                        THEN 'job_header_names_are_tokens'
                    WHEN NEW.headers @? $path$ $.* ? (!(@ like_regex "^([!-~]([ -~\t]*[!-~])?)?$"))$path$
                        THEN 'job_header_values_are_visible_ascii'
                    WHEN jsonb_typeof(NEW.headers) <> 'object' OR NEW.headers @? 'strict $.* ? (@.type() != "string")'
                        THEN 'job_headers_are_an_object_of_strings'
                    WHEN octet_length(NEW.headers::text) > 8192
                        THEN 'job_headers_are_at_most_8_kib'
                    WHEN NEW.headers @? '$.keyvalue().key ? (@ like_regex "^(host|content-length|content-type|user-agent|idempotency-key|webhook-.*|traceparent|tracestate|relay-.*|connection|keep-alive|proxy-.*|te|trailer|transfer-encoding|upgrade|expect)$" flag "i")'
                        THEN 'job_headers_leave_reserved_names_alone'
                    WHEN octet_length(NEW.body) > 1048576
                        THEN 'job_payload_is_at_most_1_mib'
                END);
            END IF;
        END IF;
        -- Only the owner inserts the relay's events. This rule ranks before the last two of those above.
        IF starts_with(NEW.topic, 'relay.') THEN
            IF outbox.is_event_topic(NEW.topic)
               AND (broken IS NULL OR broken IN ('job_run_at_is_finite', 'job_topic_is_dotted_words'))
               AND NOT pg_has_role(current_setting('outbox.inserter'),
                                   (SELECT c.relowner FROM pg_class c WHERE c.oid = TG_RELID), 'USAGE') THEN
                RAISE EXCEPTION
                    'new row for relation "job" violates check constraint "job_topic_does_not_begin_with_relay"'
                    USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job',
                          CONSTRAINT = 'job_topic_does_not_begin_with_relay',
                          DETAIL = format('The topic "%s" is reserved for events of the relay.', NEW.topic);
            END IF;
        END IF;
        IF broken IS NOT NULL THEN
            RAISE EXCEPTION 'new row for relation "job" violates check constraint "%"', broken
                USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job', CONSTRAINT = broken;
        END IF;

        -- Replicas find a waiting job that has expired through outbox.expiry, below.
        IF NEW.expires_at IS NOT NULL THEN
            INSERT INTO outbox.expiry (check_at, job_id) VALUES (least(NEW.expires_at, now() + interval '1 h'), NEW.id)
                ON CONFLICT DO NOTHING;
        END IF;

        -- A row that has come this far can break the rules of job.sql only in these ways.
        doubtful := chosen IS NOT NULL OR NEW.priority <> 1 OR NEW.max_attempts IS NOT NULL
                    OR (NEW.payload IS NULL) = (NEW.body IS NULL);
    END accept;

    -- 4. Fan-out: the row becomes the first subscriber's job, so that RETURNING answers; the others get copies.
    -- A restored row without a destination is unrouted or discarded, and stays so.
    IF NEW.destination IS NULL AND NEW.status = 'pending' THEN
        -- Only the look-ups are guarded. A handler round the INSERT as well would use a transaction id for each row.
        BEGIN
            subscribers := CASE WHEN NEW.entity_key IS NULL OR pg_relation_size('outbox.routing_failure') = 0
                                     OR NOT outbox.awaits_routing(NEW.entity_key)
                                THEN outbox.subscribers(NEW.topic) END;
            IF NEW.tenant IS NOT NULL THEN
                IF subscribers IS NOT NULL THEN
                    endpoints := outbox.endpoints_of(NEW.tenant, NEW.topic);
                    subscribers := subscribers || endpoints;
                END IF;
            END IF;
        EXCEPTION WHEN OTHERS THEN
            fault := SQLERRM;
            subscribers := NULL;
        END;
        NEW.destination := subscribers[1];

        IF NEW.destination IS NULL THEN
            -- Without even an empty list of subscribers, the job has to be routed later.
            IF subscribers IS NULL THEN
                BEGIN
                    INSERT INTO outbox.routing_failure (job_id, entity_key) VALUES (NEW.id, NEW.entity_key)
                        ON CONFLICT (job_id) DO NOTHING;
                    remedy := 'a replica routes it';
                EXCEPTION WHEN OTHERS THEN
                    fault := coalesce(fault, SQLERRM);
                    remedy := 'you run `relay route`';
                END;
                IF fault IS NOT NULL THEN
                    RAISE WARNING 'outbox: routing of topic "%" failed, the job waits as unrouted until %: %',
                        NEW.topic, remedy, fault;
                END IF;
            END IF;
            NEW.status := 'unrouted';
            -- The topic is in the catalogue. Most tenants have no endpoint, so this is no fault.
            IF endpoints IS NOT NULL THEN
                NEW.status := 'discarded';
                NEW.discard_reason := 'no subscriber';
                NEW.holds_lane := false;
                NEW.finished_at := now();
            END IF;
        ELSIF subscribers[2] IS NOT NULL THEN
            INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, run_at, scheduled_at, priority,
                                    max_attempts, content_type, traceparent, tracestate, headers, payload, body,
                                    expires_at, tenant)
            SELECT unnest(subscribers[2:]), NEW.topic, NEW.entity_key, NEW.idempotency_key, NEW.run_at,
                   NEW.scheduled_at, NEW.priority, NEW.max_attempts, NEW.content_type, NEW.traceparent, NEW.tracestate,
                   NEW.headers, NEW.payload, NEW.body, NEW.expires_at, NEW.tenant;
        END IF;
    END IF;

    -- 5. The rules of job.sql. PostgreSQL itself refuses a NULL where a value is needed, and that error ranks first.
    IF doubtful THEN
        IF num_nulls(NEW.id, NEW.status, NEW.holds_lane, NEW.redrive, NEW.attempts, NEW.claims, NEW.created_at,
                     NEW.topic) = 0 THEN
            -- Raises the error. An assignment is cheaper than PERFORM, which would run a query.
            doubtful := NOT outbox.check_job(
                NEW.status, NEW.holds_lane, NEW.attempts, NEW.claims, NEW.run_at, NEW.locked_until, NEW.finished_at,
                NEW.locked_by, NEW.priority, NEW.max_attempts, NEW.created_at, NEW.scheduled_at, NEW.destination,
                NEW.entity_key, num_nonnulls(NEW.payload, NEW.body));
        END IF;
    END IF;

    -- 6. Wakes idle replicas for a job that is due before their next poll. The flag holds the second in which one was
    -- last seen, or 0; replicas of schema 9 write 1. Without a destination as payload, a replica looks when the next
    -- job becomes due.
    IF pg_sequence_last_value('outbox.idle') > 0 THEN
        idle := pg_sequence_last_value('outbox.idle');
        IF NEW.destination IS NOT NULL AND (idle = 1 OR abs(idle - date_part('epoch', clock_timestamp())) < 15)
           AND date_part('epoch', NEW.run_at) < date_part('epoch', clock_timestamp()) + 6 THEN
            PERFORM pg_notify('outbox', CASE WHEN NEW.run_at <= NEW.created_at THEN NEW.destination ELSE '' END);
        END IF;
    END IF;
    RETURN NEW;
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
         CROSS JOIN LATERAL outbox.endpoints_of(w.tenant, w.topic) AS e (names)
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

CREATE OR REPLACE FUNCTION outbox.copy_jobs(destination text, width integer) RETURNS TABLE (scanned bigint, copied bigint)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    b outbox.backfill;
BEGIN
    SELECT k.* INTO b
      FROM outbox.backfill k
     WHERE k.destination = copy_jobs.destination AND k.ended_at IS NULL AND k.cut_id IS NOT NULL
       FOR UPDATE;
    IF NOT FOUND THEN
        -- Another process has ended it.
        RETURN QUERY SELECT 0::bigint, 0::bigint;
        RETURN;
    END IF;
    RETURN QUERY
    WITH scanned AS MATERIALIZED (
        SELECT j.id, j.destination = b.source AS is_source, j.status = 'discarded' AS is_discarded, j.topic,
               j.entity_key, j.idempotency_key, j.created_at, coalesce(j.scheduled_at, j.created_at) AS due_at,
               j.discard_reason,
               CASE WHEN j.destination = b.source
                    THEN coalesce(pg_column_size(j.payload), pg_column_size(j.body), 0) ELSE 0 END AS bytes
          FROM outbox.job j
         WHERE j.id > b.copied_up_to AND j.id <= b.cut_id
         ORDER BY j.id
         LIMIT copy_jobs.width
    ),
    found AS MATERIALIZED (
        SELECT s.*
          FROM (SELECT c.*, sum(c.bytes) OVER (ORDER BY c.id) - c.bytes AS bytes_before FROM scanned c) s
         WHERE s.bytes_before < 32000000
    ),
    subscribed AS MATERIALIZED (
        SELECT t.topic
          FROM (SELECT DISTINCT f.topic FROM found f WHERE f.is_source) t
         WHERE b.destination = ANY (outbox.subscribers(t.topic))
    ),
    -- The new destination is paused, so its jobs are as they were inserted.
    twin AS MATERIALIZED (
        SELECT n.id, n.topic, n.entity_key, n.idempotency_key, n.created_at
          FROM (SELECT min(f.due_at) AS first_at, max(f.due_at) AS last_at
                  FROM found f
                 WHERE f.is_source AND f.id > b.last_id) range
         CROSS JOIN unnest('{0,1,2,3}'::smallint[]) AS level (priority)
         CROSS JOIN LATERAL (
               SELECT k.*
                 FROM outbox.job k
                WHERE k.status = 'pending' AND k.destination = b.destination AND k.priority = level.priority
                  AND (k.attempts > 0) = false AND k.run_at BETWEEN range.first_at AND range.last_at
                  AND k.id > b.last_id
               ) n
    ),
    matched AS MATERIALIZED (
        SELECT DISTINCT ON (f.id) f.id, t.id AS twin_id
          FROM found f
          JOIN twin t ON t.idempotency_key = f.idempotency_key AND t.topic = f.topic AND t.created_at = f.created_at
                     AND t.entity_key IS NOT DISTINCT FROM f.entity_key
                     AND (t.id < f.id) = (b.destination < b.source)
         WHERE f.is_source
         ORDER BY f.id, abs(t.id - f.id)
    ),
    selected AS MATERIALIZED (
        SELECT f.id AS source_id, CASE WHEN f.is_discarded THEN m.twin_id ELSE f.id END AS id
          FROM found f
          LEFT JOIN matched m ON m.id = f.id
         WHERE f.is_source
           AND (m.id IS NOT NULL
                OR ((NOT f.is_discarded OR f.discard_reason IS NOT NULL)
                    AND f.topic IN (SELECT s.topic FROM subscribed s)
                    AND (b.since IS NULL OR f.created_at >= b.since)
                    AND (b.topic IS NULL OR f.topic = b.topic
                         OR (right(b.topic, 1) = '*' AND starts_with(f.topic, left(b.topic, -1))))))
    ),
    wanted AS MATERIALIZED (
        SELECT s.id, b.next_id - 1 + row_number() OVER (ORDER BY s.source_id) AS new_id
          FROM selected s
         WHERE s.id IS NOT NULL
    ),
    replaced AS (
        DELETE FROM outbox.job j WHERE j.id IN (SELECT m.twin_id FROM matched m)
    ),
    added AS (
        -- created_at follows the order of ids, as everywhere.
        INSERT INTO outbox.job (id, destination, topic, entity_key, idempotency_key, created_at, run_at, scheduled_at,
                                priority, max_attempts, content_type, traceparent, tracestate, headers, payload, body,
                                expires_at, tenant)
        OVERRIDING SYSTEM VALUE
        SELECT w.new_id, b.destination, j.topic, j.entity_key, j.idempotency_key, b.started_at,
               greatest(b.started_at, j.scheduled_at), CASE WHEN j.scheduled_at > now() THEN j.scheduled_at END,
               j.priority, j.max_attempts, j.content_type, j.traceparent, j.tracestate, j.headers, j.payload, j.body,
               j.expires_at, j.tenant
          FROM wanted w
          JOIN outbox.job j ON j.id = w.id
    ),
    progress AS (
        UPDATE outbox.backfill k
           SET copied_up_to = coalesce((SELECT max(f.id) FROM found f), k.copied_up_to),
               next_id = k.next_id + (SELECT count(*) FROM wanted),
               copied = k.copied + (SELECT count(*) FROM wanted),
               lacking = k.lacking + (SELECT count(*) FROM selected s WHERE s.id IS NULL)
         WHERE k.destination = b.destination
    )
    SELECT (SELECT count(*) FROM found), (SELECT count(*) FROM wanted);
    IF (SELECT k.next_id > k.last_id + 1 FROM outbox.backfill k WHERE k.destination = b.destination) THEN
        RAISE EXCEPTION 'more jobs were inserted during the backfill of % than it has ids for', b.destination;
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION outbox.copy_missing_jobs(destination text, scanned_ids bigint[], ids bigint[], late_ids bigint[])
    RETURNS void
    LANGUAGE sql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
    WITH assigned AS MATERIALIZED (
        SELECT s.id, b.next_id + b.numbered + s.place - 1 AS new_id
          FROM outbox.backfill b
         CROSS JOIN unnest(scanned_ids) WITH ORDINALITY AS s (id, place)
         WHERE b.destination = copy_missing_jobs.destination AND b.phase = 'copy'
    ),
    noted AS (
        UPDATE outbox.backfill_job n
           SET new_id = a.new_id
          FROM assigned a
         WHERE n.job_id = a.id AND (n.destination = copy_missing_jobs.destination) IS TRUE
    ),
    added AS (
        -- created_at follows the order of ids, as everywhere.
        INSERT INTO outbox.job (id, destination, redrive, topic, entity_key, idempotency_key, created_at, run_at,
                                scheduled_at, priority, max_attempts, content_type, traceparent, tracestate, headers,
                                payload, body, expires_at, tenant)
        OVERRIDING SYSTEM VALUE
        SELECT a.new_id, b.destination, j.id = ANY (late_ids), j.topic, j.entity_key, j.idempotency_key,
               b.started_at, greatest(b.started_at, j.scheduled_at),
               CASE WHEN j.scheduled_at > now() THEN j.scheduled_at END,
               j.priority, j.max_attempts, j.content_type, j.traceparent, j.tracestate, j.headers, j.payload, j.body,
               j.expires_at, j.tenant
          FROM outbox.backfill b
          JOIN assigned a ON a.id = ANY (ids)
          JOIN outbox.job j ON j.id = a.id AND (j.destination = b.source AND j.status <> 'discarded') IS TRUE
         WHERE b.destination = copy_missing_jobs.destination
        RETURNING redrive
    )
    UPDATE outbox.backfill b
       SET numbered = b.numbered + (SELECT count(*) FROM assigned),
           copied = b.copied + (SELECT count(*) FROM added),
           late = b.late + (SELECT count(*) FROM added a WHERE a.redrive)
     WHERE b.destination = copy_missing_jobs.destination
$$;

-- The operator's events and the autoscaler's figure leave the endpoints out.
CREATE OR REPLACE FUNCTION outbox.write_event(event text, destination text, data json) RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET timezone = 'UTC'
    SET client_min_messages = 'warning'
AS $$
DECLARE
    event_topic text := 'relay.' || event;
    event_key   text := gen_random_uuid();
BEGIN
    IF starts_with(write_event.destination, 'ep.') AND NOT starts_with(event, 'endpoint.') THEN
        RETURN;
    END IF;
    INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, payload)
    SELECT s.name, event_topic, write_event.destination, event_key,
           json_build_object('type', event_topic, 'version', 1, 'timestamp', now(),
                             'destination', write_event.destination, 'data', data)
      FROM unnest(outbox.subscribers(event_topic)) AS s (name)
     WHERE s.name IS DISTINCT FROM write_event.destination;
EXCEPTION WHEN OTHERS THEN
    IF current_setting('outbox.events', true) = 'required' THEN
        RAISE EXCEPTION 'outbox: the event % cannot be written: %', event_topic, SQLERRM
            USING ERRCODE = 'serialization_failure';
    END IF;
    RAISE WARNING 'outbox: the event % about % is lost: %', event_topic, write_event.destination, SQLERRM
        USING ERRCODE = '01R00';
END
$$;

CREATE OR REPLACE FUNCTION outbox.longest_wait_s() RETURNS double precision
    LANGUAGE sql
    STABLE
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $$
    WITH RECURSIVE front AS (
        (SELECT j.destination, j.priority, j.attempts > 0 AS retries, j.run_at
           FROM outbox.job j
          WHERE j.status = 'pending'
          ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
          LIMIT 1)
         UNION ALL
        SELECT n.*
          FROM front f
         CROSS JOIN LATERAL (
               SELECT j.destination, j.priority, j.attempts > 0 AS retries, j.run_at
                 FROM outbox.job j
                WHERE j.status = 'pending'
                  AND (j.destination, j.priority, (j.attempts > 0))
                      > (CASE WHEN starts_with(f.destination, 'ep.') THEN outbox.after_endpoints(f.destination)
                              ELSE f.destination END,
                         CASE WHEN starts_with(f.destination, 'ep.') THEN -1 ELSE f.priority END::smallint, f.retries)
                ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
                LIMIT 1
               ) n
    ),
    live AS MATERIALIZED (
        SELECT r.destinations, r.state FROM outbox.replica r WHERE r.seen_at > now() - interval '15 s'
    )
    SELECT coalesce(max(extract(epoch FROM now() - f.run_at)), 0)::double precision
      FROM front f
     WHERE f.run_at <= now()
       AND NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = f.destination AND d.paused_at IS NOT NULL)
       AND EXISTS (SELECT FROM live l WHERE f.destination = ANY (l.destinations))
       AND NOT EXISTS (SELECT FROM live l WHERE l.state -> f.destination ?| '{breaker,limited}')
$$;

-- A function cannot gain a parameter, and a second one of this name would make every call ambiguous. So the new one
-- takes over the grants of the old one, which may include roles of the user's own.
CREATE FUNCTION outbox.enqueue_ordered(
    topic           text,
    entity_key      text,
    payload         json        DEFAULT NULL,
    destination     text        DEFAULT NULL,
    idempotency_key text        DEFAULT NULL,
    run_at          timestamptz DEFAULT NULL,
    priority        smallint    DEFAULT NULL,
    max_attempts    integer     DEFAULT NULL,
    headers         jsonb       DEFAULT NULL,
    body            bytea       DEFAULT NULL,
    content_type    text        DEFAULT NULL,
    traceparent     text        DEFAULT NULL,
    tracestate      text        DEFAULT NULL,
    expires_at      timestamptz DEFAULT NULL,
    tenant          text        DEFAULT NULL
) RETURNS bigint
    LANGUAGE sql
    VOLATILE
    SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_advisory_xact_lock(hashtextextended(enqueue_ordered.entity_key, 7236828793));
    INSERT INTO outbox.job (topic, entity_key, payload, destination, idempotency_key, run_at, priority, max_attempts,
                            headers, body, content_type, traceparent, tracestate, expires_at, tenant)
    VALUES (enqueue_ordered.topic, enqueue_ordered.entity_key, enqueue_ordered.payload, enqueue_ordered.destination,
            enqueue_ordered.idempotency_key, enqueue_ordered.run_at, enqueue_ordered.priority,
            enqueue_ordered.max_attempts, enqueue_ordered.headers, enqueue_ordered.body, enqueue_ordered.content_type,
            enqueue_ordered.traceparent, enqueue_ordered.tracestate, enqueue_ordered.expires_at, enqueue_ordered.tenant)
    RETURNING id;
$$;

DO $$
DECLARE
    before CONSTANT text := 'outbox.enqueue_ordered(text, text, json, text, text, timestamptz, smallint, integer, jsonb, '
                            'bytea, text, text, text, timestamptz)';
    grants pg_catalog.aclitem[] := (SELECT p.proacl FROM pg_catalog.pg_proc p WHERE p.oid = pg_catalog.to_regprocedure(before));
    granted record;
BEGIN
    EXECUTE 'DROP FUNCTION IF EXISTS ' || before;
    REVOKE EXECUTE ON FUNCTION outbox.enqueue_ordered FROM PUBLIC;
    GRANT EXECUTE ON FUNCTION outbox.enqueue_ordered TO outbox_producer;
    FOR granted IN SELECT * FROM pg_catalog.aclexplode(grants) LOOP
        EXECUTE pg_catalog.format('GRANT EXECUTE ON FUNCTION outbox.enqueue_ordered TO %s %s',
                                  CASE granted.grantee WHEN 0 THEN 'PUBLIC' ELSE granted.grantee::pg_catalog.regrole::text END,
                                  CASE WHEN granted.is_grantable THEN 'WITH GRANT OPTION' END);
    END LOOP;
END
$$;

COMMENT ON FUNCTION outbox.enqueue_ordered IS
    'Inserts a job; ids of one entity are then in the order of commits. Returns the id.';
