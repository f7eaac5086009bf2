-- Events about the relay itself, such as a paused destination. docs/operate/events.md lists their topics and payloads.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- A relay event is an ordinary job with a reserved topic (see insert.sql), inserted in the same transaction as the
-- change that it reports. The triggers below write most events, so an event is written whichever replica or command
-- makes the change. Events about dead letters are written by statements in relay/engine instead, because a trigger on
-- outbox.job would slow down every claim and settle.
--
-- Inserting a row whose timestamp predates the transaction produces no event. Such a row is being restored, and the
-- event's job could take the id of a job that is being restored too.

-- Inserts a relay event about `destination`, as one job for each subscriber other than that destination. The function
-- is SECURITY DEFINER, so that the relay's role can insert these events but no other jobs.
--
-- The entity key is the destination's name, so events about one destination arrive in order. If `destination` is null,
-- the entity key is the `subject` in `data`, if any. For a customer endpoint, only the relay.endpoint.* events are
-- written, so that a customer's outage does not page an operator. The priority is set explicitly, because a role-level
-- or database-level outbox.priority setting is meant for the application's jobs.
--
-- If the event cannot be written, the transaction continues without it, and the client receives a warning with SQLSTATE
-- 01R00. If the setting `outbox.events` is `required`, as it is on a settle's first try, the transaction fails instead.
CREATE FUNCTION outbox.write_event(event text, destination text, data json) RETURNS void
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
    INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, priority, routed, payload)
    SELECT s.name, event_topic, coalesce(write_event.destination, data ->> 'subject'), event_key, 1, true,
           json_build_object('type', event_topic, 'version', 1, 'timestamp', now(),
                             'destination', write_event.destination, 'data', data)
      FROM unnest(outbox.subscribers(event_topic)) AS s (name)
     WHERE s.name IS DISTINCT FROM write_event.destination;
EXCEPTION WHEN OTHERS OR assert_failure THEN
    IF current_setting('outbox.events', true) = 'required' THEN
        RAISE EXCEPTION 'outbox: the event % cannot be written: %', event_topic, SQLERRM
            USING ERRCODE = 'serialization_failure';
    END IF;
    RAISE WARNING 'outbox: the event % about % is lost: %', event_topic, write_event.destination, SQLERRM
        USING ERRCODE = '01R00';
END
$$;

COMMENT ON FUNCTION outbox.write_event IS
    'Writes an event of the relay about a destination, for those who subscribe to it.';


-- relay.job.delayed and relay.job.recovered
--
-- Replicas derive these events from findings (diagnosed problems), and write them in the same statement that updates
-- the single row of outbox.incident_state.

CREATE TABLE outbox.incident_state (
    latest        boolean     NOT NULL DEFAULT true, -- constant primary key, which limits the table to one row
    checked_at    timestamptz NOT NULL,              -- also the row's version, for compare-and-swap
    next_check_at timestamptz,                       -- null if no incident needs another check
    incidents     jsonb       NOT NULL,              -- keyed by subject; see relay/rules/diagnosis/incidents.py
    CONSTRAINT incident_state_pkey PRIMARY KEY (latest),
    CONSTRAINT incident_state_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.incident_state IS
    'The pending and open incidents behind relay.job.delayed and relay.job.recovered.';


-- relay.destination.paused and relay.destination.resumed

CREATE FUNCTION outbox.write_pause_event() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET timezone = 'UTC'
AS $$
BEGIN
    IF NEW.paused_at IS NULL THEN
        PERFORM outbox.write_event('destination.resumed', NEW.name, '{}');
    ELSIF TG_OP = 'UPDATE' OR NEW.paused_at >= now() THEN
        PERFORM outbox.write_event('destination.paused', NEW.name,
                                   json_build_object('why', NEW.paused_why, 'until', NEW.paused_until));
    END IF;
    RETURN NULL;
END
$$;

CREATE TRIGGER destination_tell_first_pause AFTER INSERT ON outbox.destination
    FOR EACH ROW
    WHEN (NEW.paused_at IS NOT NULL)
    EXECUTE FUNCTION outbox.write_pause_event();

CREATE TRIGGER destination_tell_pause AFTER UPDATE ON outbox.destination
    FOR EACH ROW
    WHEN ((OLD.paused_at IS NULL) <> (NEW.paused_at IS NULL))
    EXECUTE FUNCTION outbox.write_pause_event();

CREATE TRIGGER destination_tell_changed_pause AFTER UPDATE ON outbox.destination
    FOR EACH ROW
    WHEN (OLD.paused_at IS NOT NULL AND NEW.paused_at IS NOT NULL
          AND (OLD.paused_why, OLD.paused_until) IS DISTINCT FROM (NEW.paused_why, NEW.paused_until))
    EXECUTE FUNCTION outbox.write_pause_event();


-- relay.destination.failing and relay.destination.recovered

CREATE FUNCTION outbox.write_failure_event() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET timezone = 'UTC'
AS $$
BEGIN
    IF NEW.failing THEN
        PERFORM outbox.write_event('destination.failing', NEW.name,
                                   json_build_object('since', NEW.failing_since, 'why', NEW.failing_why));
    ELSE
        PERFORM outbox.write_event('destination.recovered', NEW.name, '{}');
    END IF;
    RETURN NULL;
END
$$;

CREATE TRIGGER destination_tell_failure AFTER UPDATE ON outbox.destination
    FOR EACH ROW
    WHEN (OLD.failing <> NEW.failing)
    EXECUTE FUNCTION outbox.write_failure_event();


-- relay.endpoint.failing, relay.endpoint.recovered and relay.endpoint.disabled

CREATE FUNCTION outbox.write_endpoint_event() RETURNS trigger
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

CREATE TRIGGER endpoint_tell AFTER UPDATE ON outbox.endpoint
    FOR EACH ROW
    WHEN (OLD.failing <> NEW.failing OR OLD.state <> NEW.state)
    EXECUTE FUNCTION outbox.write_endpoint_event();


-- relay.operation

-- Writes relay.operation events for new audit log entries. A statement can affect many jobs, so its entries with the
-- same destination, actor, verb and reason are combined into one event. An operation on a job that is itself a relay
-- event produces no further event.
CREATE FUNCTION outbox.write_operation_events() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM outbox.write_event('operation', o.destination, json_build_object(
                'actor', o.actor, 'verb', o.verb, 'why', o.why, 'count', o.jobs, 'job_ids', o.job_ids[1:100]))
       FROM (SELECT i.destination, i.actor, i.verb, i.detail ->> 'why' AS why, count(i.job_id) AS jobs,
                    coalesce(array_agg(i.job_id ORDER BY i.job_id) FILTER (WHERE i.job_id IS NOT NULL), '{}') AS job_ids
               FROM inserted i
              WHERE i.at >= now()
                AND (SELECT outbox.is_event_topic(j.topic) FROM outbox.job j WHERE j.id = i.job_id) IS NOT TRUE
              GROUP BY i.destination, i.actor, i.verb, i.detail ->> 'why') o;
    RETURN NULL;
END
$$;

CREATE TRIGGER operation_tell AFTER INSERT ON outbox.operation
    REFERENCING NEW TABLE AS inserted
    FOR EACH STATEMENT
    EXECUTE FUNCTION outbox.write_operation_events();


-- relay.replay.finished

CREATE FUNCTION outbox.write_replay_event() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM outbox.write_event('replay.finished', NEW.destination, json_build_object(
                'replay', NEW.id, 'jobs', NEW.jobs, 'delivered', NEW.delivered, 'dead', NEW.dead,
                'stopped', NEW.stopped_at IS NOT NULL));
    RETURN NULL;
END
$$;

CREATE TRIGGER replay_tell AFTER UPDATE ON outbox.replay
    FOR EACH ROW
    WHEN (OLD.ended_at IS NULL AND NEW.ended_at IS NOT NULL)
    EXECUTE FUNCTION outbox.write_replay_event();


-- relay.backfill.finished

CREATE FUNCTION outbox.write_backfill_event() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM outbox.write_event('backfill.finished', NEW.destination,
                               json_build_object('source', NEW.source, 'jobs', NEW.copied));
    RETURN NULL;
END
$$;

CREATE TRIGGER backfill_tell AFTER UPDATE ON outbox.backfill
    FOR EACH ROW
    WHEN (OLD.ended_at IS NULL AND NEW.ended_at IS NOT NULL)
    EXECUTE FUNCTION outbox.write_backfill_event();
