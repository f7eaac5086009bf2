-- The endpoints of tenants: destinations whose URL, topics and secrets are rows. docs/design/endpoints.md explains them.
--
-- This file shows the current schema for reading. The relay never applies it: `relay migrate` applies migrations/.
--
-- These tables stay empty without the section `endpoints` in the configuration. With it, `relay migrate` also builds two
-- indexes of outbox.job and creates the role outbox_endpoints; see relay/database/sql/endpoints.


-- What `relay sync` copies from the configuration

CREATE TABLE outbox.endpoint_setting (
    latest         boolean NOT NULL DEFAULT true, -- the key has only one value, so the table has at most one row
    enabled        boolean NOT NULL,
    max_per_tenant integer NOT NULL,
    insecure_http  boolean NOT NULL,
    generation     bigint  NOT NULL,
    collect_disabled_s double precision NOT NULL DEFAULT 0,
    CONSTRAINT endpoint_setting_pkey PRIMARY KEY (latest),
    CONSTRAINT endpoint_setting_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.endpoint_setting IS 'The settings that the functions for endpoints need. Written by `relay sync`.';

-- Replicas read the catalogue here and not in their files, which differ during a rollout.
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


-- Endpoints

-- These are not rows of outbox.destination, whose subscriptions apply to the jobs of all tenants.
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
    missed_from     timestamptz,                              -- the last period in which it got no new jobs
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

    -- An endpoint that the relay has disabled still gets new jobs until this time. They wait, as in a pause.
    collects_until  timestamptz,

    -- Settles write these columns too.
    sifts_until     timestamptz,                              -- while probing, it also gets first attempts until then
    learned_at_once integer,                                  -- the limit that one replica had learned at `learned_at`
    learned_per_s   double precision,
    learned_at      timestamptz,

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

-- The loops of a replica read only these indexes, so their cost does not depend on the number of endpoints. The gauges
-- count the rows, up to a limit (endpoint_counts.sql).
CREATE INDEX endpoint_changed ON outbox.endpoint (name) WHERE changed;
CREATE INDEX endpoint_probe ON outbox.endpoint (probe_at) WHERE probe_at IS NOT NULL;
CREATE INDEX endpoint_paused ON outbox.endpoint (state_since) WHERE state = 'paused';

COMMENT ON TABLE outbox.endpoint IS 'A destination that a tenant owns. Applications change it through functions.';

-- Each row is a maintenance task for one endpoint. A replica discards the endpoint's jobs if it is deleted, and
-- otherwise unblocks their lanes if its `on_dead` is `skip`. The time is part of the key, so that two transactions
-- which add a row do not wait for each other.
CREATE TABLE outbox.endpoint_chore (
    name     text        NOT NULL,
    added_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    retry    boolean     NOT NULL DEFAULT false, -- it also makes the jobs due that had failed by `added_at`
    CONSTRAINT endpoint_chore_pkey PRIMARY KEY (name, added_at)
);

COMMENT ON TABLE outbox.endpoint_chore IS 'The endpoints whose waiting jobs a replica has to look after. Usually empty.';

-- All replicas count here, so that a tenant cannot aim the relay at a third party.
CREATE TABLE outbox.tenant_allowance (
    tenant  text        NOT NULL,
    kind    text        NOT NULL, -- such as 'test' or 'resend'
    used    integer     NOT NULL,
    ends_at timestamptz NOT NULL,
    CONSTRAINT tenant_allowance_pkey PRIMARY KEY (tenant, kind)
);

CREATE INDEX tenant_allowance_end ON outbox.tenant_allowance (ends_at);

COMMENT ON TABLE outbox.tenant_allowance IS 'How many tests and resends a tenant has started in the current period.';

-- An erasure cannot see the jobs of open transactions, and cannot delete running ones. So it leaves this row, which hides
-- them from a later tenant of the same name. A replica erases them when those transactions have ended.
CREATE TABLE outbox.erasure (
    tenant    text        NOT NULL,
    erased_at timestamptz NOT NULL, -- every transaction that could see the tenant's endpoints began before this time
    awaited   text[],               -- the transactions that were open then; NULL when no job is left to erase
    CONSTRAINT erasure_pkey PRIMARY KEY (tenant)
);

CREATE INDEX erasure_unfinished ON outbox.erasure (tenant) WHERE awaited IS NOT NULL;

COMMENT ON TABLE outbox.erasure IS 'When a tenant was last erased. Its earlier jobs belong to no later tenant.';


-- What routing and replicas ask

-- Returns NULL unless the topic is in the catalogue. It takes no lock on a row, so a producer never waits for a change.
-- The settings have the reasons of those in outbox.subscribers and outbox.awaits_routing.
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
                          WHERE e.tenant = endpoints_of.tenant AND e.topics && t.patterns
                            AND (e.state <> 'disabled' OR e.collects_until > now()))
              FROM outbox.topic t
             WHERE t.name = endpoints_of.topic AND t.routed);
END
$$;

COMMENT ON FUNCTION outbox.endpoints_of IS 'The endpoints of a tenant that subscribe to a topic of the catalogue.';

-- For a job that is routed after its INSERT. If its tenant was erased in between, the endpoints are another customer's.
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

-- Claims call this function for each job of an endpoint. It returns 0 if the job must never be sent there, and NULL if
-- the endpoint is deleted or not active.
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

-- Returns the earliest `run_at` of a destination's pending jobs. It reads the first row of each range of job_due.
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

-- Returns where a walk through an index of destinations continues when it has met an endpoint, to skip all of them.
-- Their names sort before 'eq' in every collation. But one that ignores the dot sorts a destination such as `epay`
-- between them.
CREATE FUNCTION outbox.after_endpoints(name text) RETURNS text
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN least('eq', (SELECT min(d.name) FROM outbox.destination d WHERE d.name > after_endpoints.name));
END
$$;


-- What follows from a change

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
        IF OLD.state = 'disabled' AND (OLD.collects_until > now()) IS NOT TRUE THEN
            NEW.missed_from := coalesce(OLD.collects_until, OLD.state_since);
            NEW.missed_until := now();
        END IF;
        NEW.collects_until := (SELECT now() + s.collect_disabled_s * interval '1 s'
                                 FROM outbox.endpoint_setting s
                                WHERE NEW.state = 'disabled' AND NEW.state_by = 'relay' AND s.collect_disabled_s > 0);
    ELSIF NEW.state_by = 'operator' AND NEW.collects_until > now() THEN
        NEW.collects_until := now();
    END IF;
    RETURN NEW;
END
$$;

CREATE TRIGGER endpoint_keep BEFORE UPDATE OF name, tenant, state ON outbox.endpoint
    FOR EACH ROW
    EXECUTE FUNCTION outbox.keep_endpoint();

-- Wakes idle replicas, as the trigger of outbox.job does. Those that are not idle poll for the change.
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
