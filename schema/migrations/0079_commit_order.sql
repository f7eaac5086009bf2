-- Delivers an entity's jobs in commit order, wherever the INSERT is in its transaction. schema/ordering.sql explains the
-- new objects.
--
-- why:          ORMs send a job's INSERT before the UPDATE that locks the entity's row, so ids were not in commit order
-- locks:        none on an existing table
-- old replicas: may run
-- transaction:  one

-- squawk-ignore-file ban-drop-function

CREATE UNLOGGED TABLE outbox.order_check (
    first_id   bigint NOT NULL,
    entity_key text   NOT NULL
) WITH (
    -- Truncating the empty pages would take a lock that blocks producers.
    vacuum_truncate = false
);

COMMENT ON TABLE outbox.order_check IS 'Always empty. Its deferred triggers check at commit whether a job was overtaken.';

CREATE FUNCTION outbox.start_order_check() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    -- The plan is cached, and can be made while the table has no pages.
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    -- A transaction can become read-only after it has written, and must still be able to commit.
    IF current_setting('transaction_read_only') = 'off' THEN
        DELETE FROM outbox.order_check c WHERE c.ctid = NEW.ctid;
    END IF;
    RETURN NULL;
END
$$;

CREATE CONSTRAINT TRIGGER order_check_start AFTER INSERT ON outbox.order_check
    INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION outbox.start_order_check();

CREATE FUNCTION outbox.run_order_check() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    is_overtaken boolean;
    cleared text;
BEGIN
    IF pg_trigger_depth() > 1 THEN
        SET CONSTRAINTS outbox.order_check_start, outbox.order_check_run DEFERRED;
        INSERT INTO outbox.order_check (first_id, entity_key) VALUES (OLD.first_id, OLD.entity_key);
        RETURN NULL;
    END IF;
    -- Assignments are cheaper than PERFORM, which would run a query.
    IF pg_sequence_last_value('outbox.job_id_seq') > OLD.first_id THEN
        is_overtaken := outbox.queue_renumbering(OLD.first_id, CASE current_setting('outbox.queued_entity', true)
                                                               WHEN OLD.entity_key THEN OLD.entity_key ELSE '*' END);
    END IF;
    -- A job that a later trigger inserts needs a check of its own.
    cleared := set_config('outbox.queued_entity', '', true);
    RETURN NULL;
END
$$;

CREATE CONSTRAINT TRIGGER order_check_run AFTER DELETE ON outbox.order_check
    INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION outbox.run_order_check();

CREATE FUNCTION outbox.queue_renumbering(first_id bigint, entity_key text) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    -- Planning for every commit would cost more than the scan. A generic plan expects to read a third of the table,
    -- which would trigger JIT compilation.
    SET plan_cache_mode = force_generic_plan
    SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    ids bigint[];
BEGIN
    PERFORM FROM outbox.job j
      WHERE j.id > first_id AND entity_key IN (j.entity_key, '*') AND j.xmin <> pg_current_xact_id()::xid
      LIMIT 1;
    IF NOT FOUND THEN
        RETURN false;
    END IF;

    WITH newer AS (
        -- An own job's `xmin` is this transaction's id, or a later id that is in progress, which is a savepoint's.
        SELECT j.id, j.entity_key COLLATE "C" AS entity, j.destination COLLATE "C" AS destination,
               CASE WHEN j.claims > 0 OR age(j.xmin) > age(own.id::xid) THEN false
                    WHEN j.xmin = own.id::xid THEN true
                    ELSE pg_xact_status((own.id::text::bigint + age(own.id::xid) - age(j.xmin))::text::xid8)
                         = 'in progress' END AS is_own
          FROM outbox.job j, pg_current_xact_id() AS own (id)
         WHERE j.id >= first_id AND entity_key IN (j.entity_key, '*') AND j.entity_key IS NOT NULL
           AND (j.destination IS NOT NULL OR j.status = 'unrouted')
    ),
    in_lanes AS (
        SELECT n.id, n.is_own, n.entity,
               CASE WHEN bool_and(n.destination IS NOT NULL) OVER (PARTITION BY n.entity) THEN n.destination END AS lane
          FROM newer n
    )
    SELECT array_agg(o.id ORDER BY o.id) INTO ids
      FROM (SELECT unnest(array_agg(l.id) FILTER (WHERE l.is_own)) AS id
              FROM in_lanes l
             GROUP BY l.entity, l.lane
            HAVING min(l.id) FILTER (WHERE l.is_own) < max(l.id) FILTER (WHERE NOT l.is_own)) o;
    IF ids IS NULL THEN
        RETURN false;
    END IF;

    -- A transaction that has neither written nor locked an application's row has no row in common with the other one.
    -- It may have copied a row that has changed since, so its jobs must stay first.
    PERFORM FROM pg_lock_status() l
      WHERE l.pid = pg_backend_pid() AND l.mode <> 'AccessShareLock'
        AND (SELECT c.relkind IN ('r', 'p', 'f') AND c.relpersistence <> 't' AND c.relnamespace <> 'outbox'::regnamespace
               FROM pg_class c
              WHERE c.oid = l.relation)
      LIMIT 1;
    IF NOT FOUND THEN
        RETURN false;
    END IF;

    -- A new id would violate such a key, possibly in a deferred check that cannot be caught, or clear the reference.
    -- The key is found through its triggers, because `confrelid` has no index.
    IF EXISTS (SELECT
                 FROM pg_trigger t
                WHERE t.tgrelid = 'outbox.job'::regclass
                  AND (SELECT k.confrelid = t.tgrelid AND k.confupdtype <> 'c'
                         FROM pg_constraint k
                        WHERE k.oid = t.tgconstraint)) THEN
        RAISE 'a foreign key without ON UPDATE CASCADE references outbox.job';
    END IF;
    SET CONSTRAINTS outbox.renumbering_read_lastval, outbox.renumbering_run DEFERRED;
    INSERT INTO outbox.renumbering (ids) VALUES (ids);
    RETURN true;
EXCEPTION WHEN OTHERS OR assert_failure THEN
    RAISE WARNING 'outbox: jobs keep their ids, so they may not be delivered in commit order: %', SQLERRM;
    RETURN false;
END
$$;

CREATE UNLOGGED TABLE outbox.renumbering (
    ids bigint[] NOT NULL
) WITH (
    vacuum_truncate = false,
    toast.vacuum_truncate = false
);

COMMENT ON TABLE outbox.renumbering IS 'Always empty. Its deferred triggers give overtaken jobs new ids.';

CREATE SEQUENCE outbox.restored_lastval MINVALUE -9223372036854775808 CYCLE;

CREATE FUNCTION outbox.read_lastval() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    SET exit_on_error = off
AS $$
BEGIN
    PERFORM set_config('outbox.lastval', lastval()::text, true);
    RETURN NULL;
EXCEPTION WHEN object_not_in_prerequisite_state OR insufficient_privilege THEN
    PERFORM set_config('outbox.lastval', '', true);
    RETURN NULL;
END
$$;

CREATE FUNCTION outbox.renumber_jobs() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
DECLARE
    saved bigint := nullif(current_setting('outbox.lastval', true), '');
    old_id bigint;
    job record;
BEGIN
    DELETE FROM outbox.renumbering r WHERE r.ctid = NEW.ctid;
    BEGIN
        FOREACH old_id IN ARRAY NEW.ids LOOP
            UPDATE outbox.job j SET id = DEFAULT WHERE j.id = old_id RETURNING j.id, j.status, j.expires_at INTO job;
            IF job.status = 'unrouted' THEN
                UPDATE outbox.routing_failure f SET job_id = job.id WHERE f.job_id = old_id;
            END IF;
            -- The reminder for the old id is harmless, and is deleted when it is due.
            IF job.expires_at IS NOT NULL THEN
                INSERT INTO outbox.expiry (check_at, job_id) VALUES (least(job.expires_at, now() + interval '1 h'), job.id)
                    ON CONFLICT DO NOTHING;
            END IF;
        END LOOP;
    EXCEPTION WHEN OTHERS OR assert_failure THEN
        RAISE WARNING 'outbox: jobs keep their ids, so they may not be delivered in commit order: %', SQLERRM;
    END;
    -- lastval() returns this session's value of the sequence that it used last. The final call hides the value from
    -- other sessions, and leaves this session's value unchanged.
    IF saved IS NOT NULL THEN
        PERFORM nextval('outbox.restored_lastval');
        PERFORM setval('outbox.restored_lastval', saved);
        PERFORM setval('outbox.restored_lastval', 0, false);
    END IF;
    RETURN NULL;
END
$$;

CREATE CONSTRAINT TRIGGER renumbering_read_lastval AFTER INSERT ON outbox.renumbering
    INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION outbox.read_lastval();

CREATE CONSTRAINT TRIGGER renumbering_run AFTER INSERT ON outbox.renumbering
    INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION outbox.renumber_jobs();

REVOKE EXECUTE ON FUNCTION
    outbox.start_order_check, outbox.run_order_check, outbox.queue_renumbering, outbox.read_lastval, outbox.renumber_jobs
  FROM PUBLIC;
GRANT SELECT ON outbox.order_check, outbox.renumbering TO outbox_reader, outbox_relay;
GRANT SELECT ON SEQUENCE outbox.restored_lastval TO PUBLIC;

-- Step 4 is new, and an idle flag of 1 has no special meaning in step 7.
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
                keeps_id := (NEW.id = drawn OR nested) IS NOT TRUE;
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

-- Strict mode loses the rule job_before_lock.
CREATE FUNCTION outbox.strict_has_written() RETURNS boolean
    LANGUAGE sql
    SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (
        SELECT
          FROM pg_locks l
         WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
           AND l.relation <> ALL (ARRAY['outbox.job', 'outbox.expiry', 'outbox.routing_failure', 'outbox.timer',
                                        'outbox.order_check', 'outbox.renumbering', 'outbox.current_strict_mode',
                                        'outbox.strict_commit']::regclass[])
           AND NOT EXISTS (SELECT
                             FROM pg_class c
                            WHERE c.oid = l.relation
                              AND (c.relkind NOT IN ('r', 'p', 'f', 'm') OR c.relnamespace = 'pg_catalog'::regnamespace)))
$$;

REVOKE EXECUTE ON FUNCTION outbox.strict_has_written FROM PUBLIC;

CREATE OR REPLACE FUNCTION outbox.strict_report(rule text, topic text) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    message text := format('outbox strict mode (%s): ', rule) || format(CASE rule
        WHEN 'job_without_write' THEN
            'the transaction that inserted a "%s" job wrote to no application table. Insert the job in the same '
            'transaction as your change, using that transaction''s connection and not the pool. If the job is meant '
            'to be sent even if nothing changed, run SET LOCAL outbox.skip_strict_mode = on in its transaction.'
        WHEN 'payload_encoded_twice' THEN
            'the payload of a "%s" job is a JSON string that contains a JSON object or array. Your database library '
            'already encodes the value, so pass the object itself, or cast the parameter with ::text::json.'
    END, topic);
BEGIN
    IF outbox.strict_level() = 'error' THEN
        RAISE EXCEPTION USING MESSAGE = message, ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job',
                              CONSTRAINT = rule;
    END IF;
    RAISE WARNING USING MESSAGE = message, SCHEMA = 'outbox', TABLE = 'job', CONSTRAINT = rule;
END
$$;

CREATE OR REPLACE FUNCTION outbox.strict_check_insert() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    callers text;
    job record;
    is_encoded boolean;
BEGIN
    -- Only names are matched, because the rest of the text depends on lc_messages. SQL functions appear unqualified.
    GET DIAGNOSTICS callers = PG_CONTEXT;
    IF callers ~ ('outbox[.](route|write_event|fire_timers|copy_jobs|capture_snapshot)[(]|outbox_capture[.]write[(]'
                  '|[[:<:]](route_unrouted|copy_missing_jobs|move_jobs)[[:>:]]')
       OR outbox.strict_level() IS NULL THEN
        RETURN NULL;
    END IF;

    FOR job IN
        SELECT i.topic, i.payload FROM inserted i WHERE i.created_at >= now() AND json_typeof(i.payload) = 'string'
    LOOP
        BEGIN
            is_encoded := json_typeof((job.payload #>> '{}')::json) IN ('object', 'array');
        EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
            is_encoded := false; -- The string is ordinary text.
        END;
        IF is_encoded THEN
            PERFORM outbox.strict_report('payload_encoded_twice', job.topic);
            EXIT;
        END IF;
    END LOOP;

    -- One check per transaction is enough.
    SELECT i.topic INTO job FROM inserted i WHERE i.created_at >= now() LIMIT 1;
    IF FOUND AND current_setting('outbox.strict_queued', true) IS DISTINCT FROM 'on' THEN
        PERFORM set_config('outbox.strict_queued', 'on', true), outbox.strict_queue(job.topic);
    END IF;
    RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION outbox.strict_check_commit() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NEW.topic IS NULL THEN
        PERFORM set_config('outbox.strict_probe', 'fired', true);
    ELSIF outbox.strict_level() IS NOT NULL AND NOT outbox.strict_has_written() THEN
        PERFORM set_config('outbox.strict_probe', '', true);
        PERFORM outbox.strict_queue(NULL);
        IF current_setting('outbox.strict_probe') = 'fired' THEN
            PERFORM outbox.strict_queue(NEW.topic);
        ELSE
            PERFORM outbox.strict_report('job_without_write', NEW.topic);
        END IF;
    END IF;
    RETURN NULL;
END
$$;

DROP FUNCTION outbox.strict_activity;
