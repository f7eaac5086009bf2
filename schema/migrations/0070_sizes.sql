-- Records the uncompressed size of large payloads, and uses it in byte budgets. This migration does not enable
-- compression, because older replicas would then fetch too much. `relay compression enable` does that.
--
-- why:          pg_column_size returns the compressed size, and the size of a json value is only known by reading it
-- locks:        ACCESS EXCLUSIVE on outbox.job, briefly; no row is rewritten
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.job ADD COLUMN uncompressed_bytes integer;

COMMENT ON COLUMN outbox.job.uncompressed_bytes IS
    'The size of the payload when it was inserted. Null for a body, and for a payload that is too small to compress.';

GRANT INSERT (uncompressed_bytes) ON outbox.job TO outbox_producer;

CREATE FUNCTION outbox.content_bytes(payload json, body bytea, uncompressed_bytes integer) RETURNS integer
    LANGUAGE sql STABLE
    RETURN CASE WHEN pg_catalog.pg_column_compression(payload) IS NULL
                THEN coalesce(pg_catalog.pg_column_size(payload), pg_catalog.octet_length(body))
                ELSE coalesce(uncompressed_bytes, 1048576) END;

GRANT EXECUTE ON FUNCTION outbox.content_bytes TO PUBLIC, outbox_relay;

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
               j.entity_key, j.idempotency_key, j.created_at, greatest(j.scheduled_at, j.created_at) AS due_at,
               j.discard_reason,
               CASE WHEN j.destination = b.source
                    THEN coalesce(outbox.content_bytes(j.payload, j.body, j.uncompressed_bytes), 0)
                    ELSE 0 END AS bytes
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
                  AND (k.attempts > 0) = (SELECT false) AND k.run_at BETWEEN range.first_at AND range.last_at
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
