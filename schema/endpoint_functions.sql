-- Functions with which an application adds, changes and deletes endpoints in its own transaction.
-- docs/produce/endpoints.md has examples.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- The API and the CLI call these functions too, so the same limits and audit logging apply everywhere. Those two
-- callers pass only the URL's origin, and write the encrypted credentials separately in the same transaction.
--
-- Each public function takes a tenant, and can access only that tenant's endpoints. An invalid argument raises
-- check_violation, with the argument's name in the error's column field. Error messages never include a URL, header or
-- secret.
--
-- The functions disable sequential scans, because their plans are cached for the session while the tables grow. They
-- also disable JIT: an unavoidable sequential scan of a small table then gets such a high estimated cost that
-- PostgreSQL would compile the query on every call, which takes 100 times as long as the call itself.

-- Raises an error for the first invalid argument. NULL arguments are accepted. These are only basic checks: a replica
-- fully validates the URL, headers, filter and secret when it encrypts the credentials.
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

-- Raises check_violation for an invalid argument, with `rule` as the constraint name and `sentence` as the message.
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

-- Adds an endpoint and returns its generated name. If the tenant already has an endpoint with this `idempotency_key`,
-- returns that endpoint's name and changes nothing. Concurrent calls for one tenant are serialized through
-- outbox.mutex.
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

COMMENT ON FUNCTION outbox.add_endpoint IS 'Adds an endpoint for a tenant. Returns its name.';

-- Updates an endpoint. A NULL argument leaves the value unchanged, and the JSON value null removes the filter. Changing
-- the URL's origin clears the headers, unless new headers are passed. Raises no_data_found if the tenant has no such
-- endpoint.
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
    SET jit = off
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
           -- The keys also tell a replica which values to check.
           unsealed = CASE WHEN fields && '{url,headers,filter}'
                           THEN coalesce(e.unsealed, '{}')
                                || jsonb_strip_nulls(jsonb_build_object('url', url, 'headers', headers,
                                                                        'filter', nullif(filter IS NOT NULL, false)))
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
    SET jit = off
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
