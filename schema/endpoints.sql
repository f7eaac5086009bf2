-- Customer endpoints: destinations that belong to a tenant, and whose URL, topics and secrets are stored in the
-- database instead of the configuration. See docs/design/endpoints.md.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- These tables stay empty unless the configuration has an `endpoints` section. If it does, `relay migrate` also builds
-- two indexes on outbox.job and creates the role outbox_endpoints; see relay/database/sql/endpoints.


-- Settings that `relay sync` copies from the configuration

CREATE TABLE outbox.endpoint_setting (
    latest         boolean NOT NULL DEFAULT true, -- constant primary key, which limits the table to one row
    enabled        boolean NOT NULL,
    max_per_tenant integer NOT NULL,
    insecure_http  boolean NOT NULL,
    generation     bigint  NOT NULL,
    collect_disabled_s double precision NOT NULL DEFAULT 0,
    topics_removed_at  jsonb NOT NULL DEFAULT '{}', -- by topic, when it was last removed; see operation_state.sql
    CONSTRAINT endpoint_setting_pkey PRIMARY KEY (latest),
    CONSTRAINT endpoint_setting_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.endpoint_setting IS 'The settings that the functions for endpoints need. Written by `relay sync`.';

-- The topic catalog: the topics that endpoints can subscribe to. Routing reads it from this table, and each replica
-- sends only the topics in its own configuration; see subscriptions.sql.
CREATE TABLE outbox.topic (
    name        text    NOT NULL,
    description text    NOT NULL,
    example     json,
    patterns    text[]  NOT NULL, -- every pattern that matches the topic; for order.paid: order.paid, order.* and *
    routed      boolean NOT NULL, -- a copy of endpoint_setting.enabled, which saves job INSERTs a table lookup
    CONSTRAINT topic_pkey PRIMARY KEY (name),
    CONSTRAINT topic_is_not_the_relays CHECK (NOT starts_with(name, 'relay.'))
);

COMMENT ON TABLE outbox.topic IS 'The catalogue: the only topics that endpoints can receive. Written by `relay sync`.';


-- Endpoints

-- Endpoints are separate from outbox.destination, because an endpoint receives only its own tenant's jobs, whereas a
-- destination's subscriptions apply to all tenants.
CREATE TABLE outbox.endpoint (
    name            text             NOT NULL,
    tenant          text             NOT NULL,
    slot            integer          NOT NULL,                -- 1 to max_per_tenant
    idempotency_key text,                                     -- deduplicates calls of outbox.add_endpoint
    created_at      timestamptz      NOT NULL DEFAULT now(),
    description     text             NOT NULL DEFAULT '',
    topics          text[]           NOT NULL,
    filter          json,
    on_dead         text             NOT NULL DEFAULT 'skip',

    -- `sealed` contains the URL, headers and signing secrets, encrypted with the key `key_id`. The SQL functions in
    -- endpoint_functions.sql cannot encrypt, so they store new values in `unsealed` for a replica to validate and
    -- encrypt. Nothing is sent to the endpoint until then. If validation fails, the replica stores the error in
    -- `fault`, and delivery stays suspended.
    origin          text             NOT NULL,                -- the scheme, host and port of the URL
    key_id          text,
    sealed          bytea,
    unsealed        jsonb,
    fault           text,

    state           text             NOT NULL DEFAULT 'active',
    state_since     timestamptz      NOT NULL DEFAULT now(),
    state_by        text             NOT NULL DEFAULT 'tenant',
    state_why       text,
    missed_from     timestamptz,                              -- the last period when it missed jobs while disabled
    missed_until    timestamptz,

    -- Invalidates replicas' caches: a replica sends a job only if its cached copy of the endpoint has the version that
    -- the claim returned.
    version         bigint           NOT NULL DEFAULT 1,
    changed         boolean          NOT NULL DEFAULT false,  -- a replica must encrypt `unsealed` or check for due jobs

    -- Health state, updated when a replica records the outcome of an attempt (endpoint_outcomes.sql).
    failures        integer          NOT NULL DEFAULT 0,      -- consecutive failed attempts
    failing_since   timestamptz,                              -- time of the first failure since the last delivery
    failing_why     text,
    failed_at       timestamptz,
    retry_at        timestamptz,                              -- the planned time of the next attempt
    failed_for_s    double precision NOT NULL DEFAULT 0,      -- time spent failing, excluding the relay's own delays
    failing         boolean          NOT NULL DEFAULT false,  -- whether the event relay.endpoint.failing was written
    probing         boolean          NOT NULL DEFAULT false,  -- breaker is open: one request at a time, at `probe_at`
    probe_at        timestamptz,                              -- if NULL while `probing`, probe as soon as a job is due

    -- If the relay has disabled the endpoint, new jobs are still queued for it until this time, as if it were paused.
    collects_until  timestamptz,

    -- Flow control state, also written by endpoint_outcomes.sql. `learned_at_once` and `learned_per_s` are the adaptive
    -- concurrency and rate limits of one replica, as of `learned_at`.
    sifts_until     timestamptz,                              -- until then, first attempts are also sent between probes
    learned_at_once integer,                                  -- maximum number of concurrent requests
    learned_per_s   double precision,
    learned_at      timestamptz,

    -- Whether the endpoint has accepted a job with a response other than a login page, which is a failure from then on.
    has_other_success boolean NOT NULL DEFAULT false,

    CONSTRAINT endpoint_pkey PRIMARY KEY (name),
    -- Routing uses this index to find a tenant's endpoints. It also enforces `max_per_tenant` when two concurrent
    -- transactions add endpoints without seeing each other's rows.
    CONSTRAINT endpoint_slot UNIQUE (tenant, slot),
    CONSTRAINT endpoint_name_is_generated CHECK (name ~ '^ep[.][0-9a-f]{20}$'),
    CONSTRAINT endpoint_on_dead_is_block_or_skip CHECK (on_dead IN ('block', 'skip')),
    CONSTRAINT endpoint_state_is_known CHECK (state IN ('active', 'paused', 'disabled')),
    CONSTRAINT endpoint_state_by_is_known CHECK (state_by IN ('tenant', 'operator', 'relay'))
) WITH (
    autovacuum_vacuum_scale_factor = 0.02
);

-- A replica's background loops read only these partial indexes, so their cost does not depend on the total number of
-- endpoints. The gauges do count the table's rows, but only up to a cap (endpoint_counts.sql).
CREATE INDEX endpoint_changed ON outbox.endpoint (name) WHERE changed;
CREATE INDEX endpoint_probe ON outbox.endpoint (probe_at) WHERE probe_at IS NOT NULL;
CREATE INDEX endpoint_paused ON outbox.endpoint (state_since) WHERE state = 'paused';

COMMENT ON TABLE outbox.endpoint IS 'A destination that a tenant owns. Applications change it through functions.';

-- Each row is a pending maintenance task for one endpoint. If the endpoint has been deleted, a replica discards its
-- jobs. Otherwise, if its `on_dead` is `skip`, the replica unblocks the jobs that wait behind dead letters. The primary
-- key includes the time, so that concurrent inserts for the same endpoint do not wait for each other.
CREATE TABLE outbox.endpoint_chore (
    name     text        NOT NULL,
    added_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    retry    boolean     NOT NULL DEFAULT false, -- also retry the jobs that failed before `added_at` immediately
    CONSTRAINT endpoint_chore_pkey PRIMARY KEY (name, added_at)
);

COMMENT ON TABLE outbox.endpoint_chore IS 'The endpoints whose waiting jobs a replica has to look after. Usually empty.';

-- Each tenant's quota usage for test requests and resends, counted across all replicas. The quota prevents a tenant
-- from using the relay to flood a third party.
CREATE TABLE outbox.tenant_allowance (
    tenant  text        NOT NULL,
    kind    text        NOT NULL, -- such as 'test' or 'resend'
    used    integer     NOT NULL,
    ends_at timestamptz NOT NULL,
    CONSTRAINT tenant_allowance_pkey PRIMARY KEY (tenant, kind)
);

CREATE INDEX tenant_allowance_end ON outbox.tenant_allowance (ends_at);

COMMENT ON TABLE outbox.tenant_allowance IS 'How many tests and resends a tenant has started in the current period.';

-- Records the erasure of a tenant's data. An erasure cannot see jobs in uncommitted transactions, and cannot delete
-- running jobs. This row hides those leftover jobs from any new tenant with the same name, and a replica erases them
-- once the open transactions have ended.
CREATE TABLE outbox.erasure (
    tenant    text        NOT NULL,
    erased_at timestamptz NOT NULL, -- every transaction that could see the tenant's endpoints began before this time
    awaited   text[],               -- the transactions open at `erased_at`; NULL once all jobs are erased
    CONSTRAINT erasure_pkey PRIMARY KEY (tenant)
);

CREATE INDEX erasure_unfinished ON outbox.erasure (tenant) WHERE awaited IS NOT NULL;

COMMENT ON TABLE outbox.erasure IS 'When a tenant was last erased. Its earlier jobs belong to no later tenant.';


-- Lookup functions for routing and for replicas

-- Returns the names of a tenant's endpoints that subscribe to a topic, or NULL if the topic is not in the catalog or
-- endpoints are disabled. It locks no rows, so a producer never waits for a transaction that changes an endpoint. See
-- outbox.subscribers and outbox.awaits_routing (insert.sql) for the reasons behind the SET clauses.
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

-- Like outbox.endpoints_of, but for a job that is routed some time after its INSERT at `created_at`. Returns no
-- endpoints if the tenant has been erased since then, because the current endpoints belong to a different customer.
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

-- Returns an endpoint's current version. Claims call this function for each job of an endpoint. Returns 0 if the job
-- must never be sent to the endpoint, because the tenant differs or the topic is not in the catalog. Returns NULL if
-- the endpoint is deleted or not active. `topic` is NULL for a routed job, whose topic the replica checks itself.
CREATE FUNCTION outbox.endpoint_version(name text, tenant text, topic text) RETURNS bigint
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT CASE WHEN e.tenant = endpoint_version.tenant
                         AND (endpoint_version.topic IS NULL
                              OR EXISTS (SELECT FROM outbox.topic t WHERE t.name = endpoint_version.topic))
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

-- Lets a scan of an index on destination names skip the endpoints. Given an endpoint's name, returns the name at which
-- the scan resumes. Endpoint names start with 'ep.', and sort before 'eq' in every collation. However, a collation that
-- ignores punctuation can sort a destination such as `epay` among them, so the scan resumes at the next registered
-- destination if that comes first.
CREATE FUNCTION outbox.after_endpoints(name text) RETURNS text
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN least('eq', (SELECT min(d.name) FROM outbox.destination d WHERE d.name > after_endpoints.name));
END
$$;


-- Triggers on endpoint changes

-- Rejects changes to an endpoint's name or tenant. When `state` changes, increments the version and resets the probe
-- schedule and the time spent failing, so that a reactivated endpoint is probed immediately and gets the full period
-- before it is disabled again. Also maintains `collects_until`, `missed_from` and `missed_until`.
CREATE FUNCTION outbox.maintain_endpoint() RETURNS trigger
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
    EXECUTE FUNCTION outbox.maintain_endpoint();

-- Sends a NOTIFY to wake idle replicas, as the insert trigger on outbox.job does. Busy replicas find the change by
-- polling.
CREATE FUNCTION outbox.notify_endpoint_change() RETURNS trigger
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
    EXECUTE FUNCTION outbox.notify_endpoint_change();

CREATE TRIGGER endpoint_chore_announce AFTER INSERT ON outbox.endpoint_chore
    FOR EACH ROW
    EXECUTE FUNCTION outbox.notify_endpoint_change();
