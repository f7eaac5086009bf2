-- Ends support for replicas before release 1.20.0, and gives the trigger functions conventional names.
--
-- why:          the relay no longer checks whether each replica supports a feature, so an older replica would silently
--               ignore settings such as body templates
-- locks:        ACCESS EXCLUSIVE on outbox.replica, briefly
-- old replicas: may run
-- transaction:  one

-- Only triggers call the renamed functions, and they refer to them by OID.
-- squawk-ignore-file renaming-object

-- Release 1.20.0 takes a replica that omits these columns for an old one. The lock also keeps replicas from joining
-- during the check below.
ALTER TABLE outbox.replica
    ALTER COLUMN knows_rules SET DEFAULT true,
    ALTER COLUMN knows_endpoints SET DEFAULT true,
    ALTER COLUMN knows_planned SET DEFAULT true;

COMMENT ON COLUMN outbox.replica.knows_rules IS NULL;

DO $$
DECLARE
    names text;
    wait_s numeric;
    only_visits boolean;
BEGIN
    -- A replica counts until its heartbeat expires or, if it lets the database sleep, until it has missed two visits.
    WITH seen (name, version, until, is_visit) AS (
        SELECT r.name, r.version, r.seen_at + interval '15 s', false
          FROM outbox.replica r
         WHERE r.seen_at <= clock_timestamp() + interval '15 s'
         UNION ALL
        SELECT v.seen_by, v.version, v.seen_at + (2 * v.every_s + 30) * interval '1 s', true
          FROM outbox.visit v
         UNION ALL
        SELECT f.value ->> 'name', f.value ->> 'version', to_timestamp((f.value ->> 'until')::float8), true
          FROM outbox.visit v
         CROSS JOIN LATERAL jsonb_each(v.findings) f
    )
    SELECT string_agg(DISTINCT s.name || ' (' || s.version || ')', ', '),
           ceil(extract(epoch FROM max(s.until) - now())), bool_and(s.is_visit)
      INTO names, wait_s, only_visits
      FROM seen s
     WHERE s.until > now()
       AND string_to_array(substring(s.version FROM '^[0-9]+[.][0-9]+'), '.')::integer[] < ARRAY[1, 20];
    IF names IS NOT NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'object_in_use', MESSAGE =
            'replicas older than release 1.20.0 are using this database: ' || names || '; stop them, and migrate again. '
            || 'If they have already stopped, wait ' || wait_s || ' s for their records to expire'
            || CASE WHEN only_visits THEN ', or run: DELETE FROM outbox.visit WHERE true' ELSE '' END;
    END IF;
END
$$;

-- A release does not start if it finds this flag on a migration that it does not know. Release 1.20.0 is the first that
-- knows migration 76, so this excludes exactly the older releases.
UPDATE outbox.migration SET old_replicas_may_run = false WHERE version = 76;

-- Clear two values that only older replicas wrote: an idle flag that never expires, and a truncated list of job ids.
SELECT setval('outbox.idle', 0) WHERE pg_sequence_last_value('outbox.idle') = 1;
UPDATE outbox.sample SET mark = NULL WHERE mark -> 'ids' -> 19999 IS NOT NULL;

ALTER FUNCTION outbox.announce_endpoint() RENAME TO notify_endpoint_change;
ALTER FUNCTION outbox.forget_attempts() RENAME TO prune_attempts;
ALTER FUNCTION outbox.forget_deliveries() RENAME TO delete_deliveries;
ALTER FUNCTION outbox.forget_response() RENAME TO delete_response;
ALTER FUNCTION outbox.keep_endpoint() RENAME TO maintain_endpoint;
ALTER FUNCTION outbox.refuse_update() RENAME TO reject_invalid_job;
ALTER FUNCTION outbox.tell_backfill() RENAME TO write_backfill_event;
ALTER FUNCTION outbox.tell_endpoint() RENAME TO write_endpoint_event;
ALTER FUNCTION outbox.tell_failure() RENAME TO write_failure_event;
ALTER FUNCTION outbox.tell_operations() RENAME TO write_operation_events;
ALTER FUNCTION outbox.tell_pause() RENAME TO write_pause_event;
ALTER FUNCTION outbox.tell_replay() RENAME TO write_replay_event;

-- The only change in behavior is in step 6, where an idle flag of 1 has no special meaning.
CREATE OR REPLACE FUNCTION outbox.route() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    size integer;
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

    -- 6. Wake idle replicas if the job is due before their next poll. If the notification names no destination, a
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
