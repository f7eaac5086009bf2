-- Records how each new job was addressed, and adds the tables in schema/subscriptions.sql.
--
-- why:          a replica must not send a routed job whose topic is missing from its own configuration
-- locks:        ACCESS EXCLUSIVE on outbox.job, briefly; no row is rewritten
-- old replicas: may run
-- transaction:  one

-- The default is set separately, so that existing rows stay NULL.
ALTER TABLE outbox.job ADD COLUMN routed boolean;
ALTER TABLE outbox.job ALTER COLUMN routed SET DEFAULT false;

COMMENT ON COLUMN outbox.job.routed IS
    'Whether a subscription chose the destination. False if the producer named it, and null if that is unknown.';
COMMENT ON COLUMN outbox.job.claims IS
    'How often the job was claimed, except to be parked; with locked_by it is the fencing token.';

CREATE TABLE outbox.sync_state (
    destination    text   NOT NULL,
    removed_topics text[] NOT NULL,
    omitted_topics text[] NOT NULL,
    url_hash       text,
    CONSTRAINT sync_state_pkey PRIMARY KEY (destination)
);

COMMENT ON TABLE outbox.sync_state IS 'The topics that syncs have removed from a destination or left out.';

CREATE TABLE outbox.unlisted_topic (
    destination text        NOT NULL,
    topic       text        NOT NULL,
    since       timestamptz NOT NULL DEFAULT now(),
    parked_at   timestamptz NOT NULL DEFAULT now(),
    CONSTRAINT unlisted_topic_pkey PRIMARY KEY (destination, topic)
);

COMMENT ON TABLE outbox.unlisted_topic IS 'The topics of jobs that a replica left to other replicas. Usually empty.';

CREATE TABLE outbox.parked_job (
    destination text        NOT NULL,
    topic       text        NOT NULL,
    job_id      bigint      NOT NULL,
    claims      integer     NOT NULL,
    planned_at  timestamptz,
    CONSTRAINT parked_job_pkey PRIMARY KEY (destination, topic, job_id)
) WITH (
    autovacuum_vacuum_scale_factor = 0.01,
    autovacuum_vacuum_threshold = 1000
);

COMMENT ON TABLE outbox.parked_job IS 'The jobs that wait for a replica that lists their topic. Usually empty.';

CREATE FUNCTION outbox.matches_topic(patterns text[], topic text) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN topic = ANY (patterns)
        OR EXISTS (SELECT
                     FROM unnest(patterns) AS p (pattern)
                    WHERE right(p.pattern, 1) = '*' AND starts_with(topic, left(p.pattern, -1))
                      AND NOT (p.pattern = '*' AND outbox.is_event_topic(topic)));
END
$$;

CREATE FUNCTION outbox.abandoned_at(destination text, topic text, since timestamptz) RETURNS timestamptz
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    subscribed text[] := CASE destination
        WHEN 'ep.*' THEN ARRAY(SELECT t.name FROM outbox.topic t)
        ELSE (SELECT d.topics FROM outbox.destination d WHERE d.name = abandoned_at.destination) END;
    wanted text[] := ARRAY(SELECT unnest(subscribed)
                           EXCEPT
                           SELECT unnest(s.omitted_topics)
                             FROM outbox.sync_state s
                            WHERE s.destination = abandoned_at.destination);
    visit_s double precision := (SELECT v.every_s
                                   FROM outbox.visit v
                                  WHERE v.seen_at > now() - (2 * v.every_s + 30) * interval '1 s');
BEGIN
    RETURN CASE WHEN (subscribed <> '{}' OR destination = 'ep.*') AND NOT outbox.matches_topic(wanted, topic)
                THEN since + (60 + coalesce(visit_s, 0)) * interval '1 s' END;
END
$$;

CREATE OR REPLACE FUNCTION outbox.route() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    size integer;
    drawn bigint;
    keeps_id boolean;
    nested boolean;
    queued text;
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
            size := CASE WHEN
                NEW.status = 'pending' AND NEW.holds_lane AND NOT NEW.redrive AND NEW.attempts = 0 AND NEW.claims = 0
                AND NEW.locked_until IS NULL AND NEW.finished_at IS NULL AND NEW.locked_by IS NULL
                AND NEW.scheduled_at IS NULL AND NEW.reported_at IS NULL
                AND (NEW.expires_at, NEW.discard_reason, NEW.superseded_by, NEW.revived,
                     NEW.planned_at, NEW.failure_since, NEW.failure_kind, NEW.not_before, NEW.uncompressed_bytes) IS NULL
                AND NEW.created_at = now() AND NEW.run_at = NEW.created_at
                AND NEW.priority = ANY ('{0,1,2,3}') AND NEW.max_attempts IS NULL
                AND NEW.body IS NULL AND NEW.content_type IS NULL AND NEW.headers IS NULL
                AND (current_setting('outbox.traceparent', true) <> '') IS NOT TRUE
                AND (octet_length(NEW.entity_key) <= 512 AND NEW.entity_key <> '') IS NOT FALSE
                AND (octet_length(NEW.tenant) BETWEEN 1 AND 255) IS NOT FALSE
                AND octet_length(NEW.idempotency_key) <= 255 AND NEW.idempotency_key <> ''
                AND NEW.idempotency_key COLLATE "C" !~ '[^A-Za-z0-9_:/=+@-]'
                AND octet_length(NEW.topic) <= 255 AND NEW.topic COLLATE "C" >= 'A'
                AND NEW.topic COLLATE "C" !~ '[^A-Za-z0-9_.:/-]' AND NOT starts_with(NEW.topic COLLATE "C", 'relay.')
                AND (octet_length(NEW.destination) <= 63 AND NEW.destination COLLATE "C" >= 'a'
                     AND NEW.destination COLLATE "C" !~ '[^a-z0-9_-]') IS NOT FALSE
                AND NEW.id = currval('outbox.job_id_seq')
                THEN octet_length(NEW.payload::text) END;
            -- PostgreSQL compresses values only in a row of about 2 kB or more.
            EXIT accept WHEN size <= 1024;
            IF size <= 1048576 THEN
                NEW.uncompressed_bytes := size;
                EXIT accept;
            END IF;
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
            WHEN NEW.planned_at IS NOT NULL THEN 'planned_at'
            WHEN NEW.failure_since IS NOT NULL THEN 'failure_since'
            WHEN NEW.failure_kind IS NOT NULL THEN 'failure_kind'
            WHEN NEW.not_before IS NOT NULL THEN 'not_before'
            WHEN NEW.uncompressed_bytes IS NOT NULL THEN 'uncompressed_bytes'
        END;
        -- The default id is drawn just before the trigger fires, so it is the last one that this session has drawn.
        BEGIN
            drawn := currval('outbox.job_id_seq');
        EXCEPTION WHEN object_not_in_prerequisite_state THEN
            NULL; -- This session has drawn none.
        END;
        IF (chosen IS NULL AND NEW.id = drawn) IS NOT TRUE THEN
            IF chosen IS NULL AND NEW.id < drawn THEN
                -- A function among the row's values can insert a job of its own, after this row's id was drawn.
                nested := EXISTS (SELECT FROM outbox.job j WHERE j.id = drawn AND j.created_at = now());
            END IF;
            -- The owner has this privilege, so restores and backfills may set every column.
            IF has_table_privilege(current_setting('outbox.inserter'), TG_RELID, 'INSERT') THEN
                keeps_id := (NEW.id = drawn OR nested) IS NOT TRUE OR (NEW.routed AND NEW.created_at <> now());
                IF nested THEN
                    -- The check that is already queued starts above this id.
                    PERFORM set_config('outbox.queued_entity', '', true);
                END IF;
            ELSIF nested THEN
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
        -- outbox.traceparent and outbox.priority apply to all jobs of a transaction. A restored row is older than this
        -- transaction and has no such NULL, so it stays as it is.
        IF NEW.run_at IS DISTINCT FROM NEW.created_at OR NEW.priority IS NULL OR NEW.idempotency_key IS NULL
           OR current_setting('outbox.traceparent', true) <> '' THEN
            IF NEW.created_at = now() OR NEW.run_at IS NULL OR NEW.priority IS NULL OR NEW.idempotency_key IS NULL THEN
                NEW.priority := coalesce(NEW.priority, CASE WHEN current_setting('outbox.priority', true) <> ''
                                                            THEN outbox.default_priority() ELSE 1 END);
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

        -- Large headers can make a row wide enough for a small payload to be compressed.
        size := octet_length(NEW.payload::text);
        NEW.uncompressed_bytes := CASE WHEN size > 1024 OR pg_column_size(NEW.headers) > 512 THEN size END;

        -- 3. Validate the input. As with constraints, the first violated rule in name order is reported. Claimed jobs
        -- are exempt, so that a restore accepts every stored row. Lengths are checked separately from characters,
        -- because PostgreSQL is slow to match a bound such as {1,255}. Patterns with a backslash are in dollar quotes,
        -- because the producer's session parses them, whatever its standard_conforming_strings.
        IF NEW.claims = 0 THEN
            broken := CASE
                WHEN octet_length(NEW.entity_key) > 512 OR NEW.entity_key = ''
                    THEN 'job_entity_key_is_1_to_512_bytes'
                WHEN octet_length(NEW.idempotency_key) > 255 OR NEW.idempotency_key ~ $re$^$|[^!-~]|[.,;"\\]$re$
                    THEN 'job_idempotency_key_is_visible_ascii_without_dot'
                WHEN size > 1048576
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
                    -- Only the owner names an endpoint: in a copy that step 5 makes, or in a row of an earlier time.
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
                USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job', CONSTRAINT = broken,
                      HINT = CASE broken
                          WHEN 'job_topic_is_dotted_words'
                              THEN 'A topic has 1 to 255 of A-Z a-z 0-9 _ . : / -, and begins with a letter, a digit '
                                   'or _. Write it as in order.paid.'
                          WHEN 'job_destination_is_a_lower_case_name'
                              THEN 'A destination has 1 to 63 of a-z 0-9 _ -, as in the configuration of the relay. '
                                   'To reach an endpoint, write a tenant instead.'
                          WHEN 'job_idempotency_key_is_visible_ascii_without_dot'
                              THEN 'A key has 1 to 255 ASCII characters, and no space, dot, comma, semicolon, double '
                                   'quote or backslash. Write NULL to get a random one.'
                          ELSE 'docs/produce/README.md of the outbox relay says what to do for each rule.'
                      END;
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

    -- 4. Queue the check before the fan-out, whose copies have higher ids. A stricter isolation level cannot see other
    -- transactions' new jobs, but there one of two concurrent writers of a row fails. Triggers do not fire in the replica
    -- role.
    queued := current_setting('outbox.queued_entity', true);
    IF NEW.entity_key IS NOT NULL AND (keeps_id OR queued = '*' OR queued = NEW.entity_key) IS NOT TRUE THEN
        IF queued <> '' THEN
            queued := set_config('outbox.queued_entity', '*', true);
        ELSIF starts_with(current_setting('transaction_isolation') COLLATE "C", 'read ')
              AND current_setting('session_replication_role') <> 'replica' THEN
            INSERT INTO outbox.order_check (first_id, entity_key)
            VALUES (NEW.id, set_config('outbox.queued_entity', NEW.entity_key, true));
        END IF;
    END IF;

    -- 5. Fan-out: the row becomes the first subscriber's job, so that RETURNING answers; the others get copies.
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
        NEW.routed := true;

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
                                    expires_at, tenant, routed)
            SELECT unnest(subscribers[2:]), NEW.topic, NEW.entity_key, NEW.idempotency_key, NEW.run_at,
                   NEW.scheduled_at, NEW.priority, NEW.max_attempts, NEW.content_type, NEW.traceparent, NEW.tracestate,
                   NEW.headers, NEW.payload, NEW.body, NEW.expires_at, NEW.tenant, true;
        END IF;
    END IF;

    -- 6. The rules of job.sql. PostgreSQL itself refuses a NULL where a value is needed, and that error ranks first.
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

    -- 7. Wake idle replicas if the job is due before their next poll. If the notification names no destination, a
    -- replica looks up when the next job becomes due.
    IF pg_sequence_last_value('outbox.idle') > 0 THEN
        idle := pg_sequence_last_value('outbox.idle');
        IF NEW.destination IS NOT NULL AND abs(idle - date_part('epoch', clock_timestamp())) < 15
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
               routed = true,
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
                                expires_at, tenant, routed)
        SELECT n.name, l.topic, l.entity_key, l.idempotency_key, l.created_at, l.run_at, l.scheduled_at,
               l.priority, l.max_attempts, l.content_type, l.traceparent, l.tracestate, l.headers, l.payload, l.body,
               l.expires_at, l.tenant, true
          FROM locked l
         CROSS JOIN unnest(l.names[2:]) AS n (name)
         ORDER BY l.id, n.name
    )
    SELECT l.id, l.names FROM locked l WHERE cardinality(l.names) > 0
$$;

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

CREATE OR REPLACE FUNCTION outbox.endpoint_version(name text, tenant text, topic text) RETURNS bigint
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

CREATE OR REPLACE FUNCTION outbox.move_jobs(destination text, ids bigint[], actor text) RETURNS void
    LANGUAGE sql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
    WITH removed AS (
        DELETE FROM outbox.job j
         USING outbox.backfill b
         WHERE b.destination = move_jobs.destination AND b.phase = 'move' AND b.ended_at IS NULL
           AND j.id = ANY (ids) AND (j.destination = b.destination) IS TRUE
        RETURNING j AS job, j.id AS old_id, j.claims, j.created_at, b.started_at,
                  (SELECT n.new_id FROM outbox.backfill_job n WHERE n.job_id = j.id) AS new_id
    ),
    added AS (
        INSERT INTO outbox.job
        OVERRIDING SYSTEM VALUE
        SELECT m.*
          FROM removed r
         CROSS JOIN jsonb_populate_record(r.job, jsonb_build_object('id', r.new_id, 'created_at', r.started_at)) AS m
    ),
    followed AS (
        UPDATE outbox.attempt a
           SET job_id = r.new_id
          FROM removed r
         WHERE a.job_id = ANY (ids) AND a.job_id = r.old_id
    ),
    kept AS (
        UPDATE outbox.delivery d
           SET job_id = r.new_id
          FROM removed r
         WHERE d.job_id = ANY (ids) AND d.job_id = r.old_id
    ),
    parked AS (
        UPDATE outbox.parked_job p
           SET job_id = r.new_id
          FROM removed r
         WHERE p.destination = move_jobs.destination AND p.topic = (r.job).topic AND p.job_id = r.old_id
    ),
    responses AS (
        UPDATE outbox.response s
           SET job_id = r.new_id
          FROM removed r
         WHERE s.job_id = ANY (ids) AND s.job_id = r.old_id
    )
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT move_jobs.actor, 'move', r.new_id, move_jobs.destination,
           jsonb_build_object('old_id', r.old_id, 'inserted', r.created_at)
      FROM removed r
     WHERE r.claims > 0
$$;

GRANT INSERT (routed) ON outbox.job TO outbox_producer;
GRANT SELECT, INSERT, UPDATE ON outbox.sync_state TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.unlisted_topic, outbox.parked_job TO outbox_relay;
GRANT SELECT ON outbox.sync_state, outbox.unlisted_topic, outbox.parked_job TO outbox_reader;
REVOKE EXECUTE ON FUNCTION outbox.matches_topic, outbox.abandoned_at FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.matches_topic, outbox.abandoned_at TO outbox_relay, outbox_reader;
