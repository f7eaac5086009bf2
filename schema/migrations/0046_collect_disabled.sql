-- Lets an endpoint that the relay has disabled collect its jobs for a time.
--
-- why:          one wrong 410 made a customer miss every later event
-- locks:        ACCESS EXCLUSIVE on outbox.endpoint and outbox.endpoint_setting, without reading their rows
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.endpoint_setting ADD COLUMN collect_disabled_s double precision NOT NULL DEFAULT 0;
ALTER TABLE outbox.endpoint ADD COLUMN collects_until timestamptz;

CREATE OR REPLACE FUNCTION outbox.endpoints_of(tenant text, topic text) RETURNS text[]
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

CREATE OR REPLACE FUNCTION outbox.keep_endpoint() RETURNS trigger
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

CREATE OR REPLACE FUNCTION outbox.tell_endpoint() RETURNS trigger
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
                    'tenant', NEW.tenant, 'origin', NEW.origin, 'by', NEW.state_by, 'why', NEW.state_why,
                    'collects_until', NEW.collects_until));
    END IF;
    RETURN NULL;
END
$$;

GRANT SELECT (collects_until) ON outbox.endpoint TO outbox_reader;
