-- A job whose routing failed is remembered, so that a replica routes it, and later jobs of its entity wait for it.
--
-- why:          such a job looked like one without a subscriber: it waited for an operator, and later jobs overtook it
-- locks:        none that anybody can wait for: the table is new
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.routing_failure (
    job_id     bigint NOT NULL,
    entity_key text,
    CONSTRAINT routing_failure_pkey PRIMARY KEY (job_id)
) WITH (
    -- Vacuum shrinks the empty table to no pages, after which an INSERT of a job does not read it.
    autovacuum_vacuum_threshold = 0,
    autovacuum_vacuum_scale_factor = 0
);

CREATE INDEX routing_failure_entity ON outbox.routing_failure (entity_key);

GRANT SELECT, DELETE ON outbox.routing_failure TO outbox_relay;
GRANT SELECT ON outbox.routing_failure TO outbox_reader;

COMMENT ON TABLE outbox.routing_failure IS 'The unrouted jobs that a replica will route: their routing failed, or that of an earlier job of their entity. Usually empty.';

-- Whether an earlier job of the entity has still to be routed. A row stays behind if an operator routes or cancels its
-- job, so the job's status decides. The plan is kept for the session, and is usually made while the table is empty.
CREATE FUNCTION outbox.awaits_routing(entity_key text) RETURNS boolean
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $$
BEGIN
    RETURN EXISTS (SELECT
                     FROM outbox.routing_failure f
                    WHERE f.entity_key = awaits_routing.entity_key
                      AND (SELECT j.status FROM outbox.job j WHERE j.id = f.job_id) = 'unrouted');
END
$$;

REVOKE EXECUTE ON FUNCTION outbox.awaits_routing FROM PUBLIC;

-- Fan-out: the row becomes the first subscriber's job, so that RETURNING answers; the others get copies.
-- Runs as its owner, since a producer may neither read the registry nor write a status.
CREATE OR REPLACE FUNCTION outbox.route() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- Stays null if the job has to be routed later.
    subscribers text[];
    fault text;
    remedy text := 'a replica routes it';
BEGIN
    -- Only the look-ups are guarded. A handler round the INSERT as well would use a transaction id for each row.
    BEGIN
        IF NOT (NEW.entity_key IS NOT NULL AND pg_relation_size('outbox.routing_failure') > 0
                AND outbox.awaits_routing(NEW.entity_key)) THEN
            subscribers := outbox.subscribers(NEW.topic);
        END IF;
    EXCEPTION WHEN OTHERS THEN
        fault := SQLERRM;
    END;

    IF subscribers IS NULL THEN
        BEGIN
            INSERT INTO outbox.routing_failure (job_id, entity_key) VALUES (NEW.id, NEW.entity_key)
                ON CONFLICT (job_id) DO NOTHING;
        EXCEPTION WHEN OTHERS THEN
            fault := coalesce(fault, SQLERRM);
            remedy := 'you run `relay route`';
        END;
        IF fault IS NOT NULL THEN
            RAISE WARNING 'outbox: routing of topic "%" failed, the job waits as unrouted until %: %',
                NEW.topic, remedy, fault;
        END IF;
    END IF;
    IF subscribers IS NULL OR cardinality(subscribers) = 0 THEN
        NEW.status := 'unrouted';
        RETURN NEW;
    END IF;

    NEW.destination := subscribers[1];
    IF cardinality(subscribers) > 1 THEN
        INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, run_at, scheduled_at, priority,
                                max_attempts, content_type, traceparent, tracestate, headers, payload, body)
        SELECT s.name, NEW.topic, NEW.entity_key, NEW.idempotency_key, NEW.run_at, NEW.scheduled_at, NEW.priority,
               NEW.max_attempts, NEW.content_type, NEW.traceparent, NEW.tracestate, NEW.headers, NEW.payload, NEW.body
          FROM unnest(subscribers[2:]) AS s (name);
    END IF;
    RETURN NEW;
END
$$;
