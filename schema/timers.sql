-- Timers: events that an application schedules for later, and can reschedule or cancel. See docs/produce/timers.md.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- A timer becomes a job only when it fires. Until then, it does not affect per-entity ordering, and producers can
-- change it without touching any row that claims use.
--
-- The timer's row lock resolves all races. A replica that fires timers skips any timer that a producer has locked. If
-- the replica locks the timer first, the producer waits, and then finds the timer deleted and its job committed, so the
-- producer's later jobs get higher ids.

CREATE TABLE outbox.timer (
    -- Empty for a timer without a tenant. Logical replication needs a primary key, in which no column can be NULL.
    tenant          text        NOT NULL,
    topic           text        NOT NULL,
    name            text        NOT NULL,
    run_at          timestamptz NOT NULL,
    created_at      timestamptz NOT NULL, -- start of the transaction that last scheduled the timer

    -- Set if inserting the timer's job failed. The timer is kept, but does not fire until these columns are cleared.
    failed_at       timestamptz,
    error           text,

    -- Columns of the job to insert. The idempotency key is generated when the timer is scheduled, so if the timer fires
    -- again after a restore or failover, receivers can recognize the duplicate.
    priority        smallint    NOT NULL,
    max_attempts    integer,
    expires_at      timestamptz,
    destination     text,
    entity_key      text,
    idempotency_key text        NOT NULL,
    content_type    text,
    traceparent     text,
    tracestate      text,
    headers         jsonb,
    payload         json,
    body            bytea,

    CONSTRAINT timer_pkey PRIMARY KEY (tenant, topic, name)
) WITH (
    -- Vacuum early: every row is eventually deleted, and each heartbeat has to skip the dead tuples at the start of the
    -- index timer_due.
    autovacuum_vacuum_scale_factor = 0.01,
    autovacuum_vacuum_threshold = 1000
);

CREATE INDEX timer_due ON outbox.timer (run_at) WHERE failed_at IS NULL;
CREATE INDEX timer_failed ON outbox.timer (failed_at) WHERE failed_at IS NOT NULL;

COMMENT ON TABLE outbox.timer IS 'An event that becomes a job at run_at, unless it is unscheduled before.';
COMMENT ON COLUMN outbox.timer.tenant IS 'Empty for a timer without a tenant.';
COMMENT ON COLUMN outbox.timer.failed_at IS 'When the timer was set aside, because its job was refused.';


-- Functions for applications
--
-- Producers have no privileges on outbox.timer, so only SECURITY DEFINER functions change it.

-- Creates or replaces a timer, and returns the time at which it will fire. The function runs with the caller's
-- privileges, so that the caller's row-level security policies can be checked.
--
-- `priority` is an integer instead of a smallint, so that callers need no cast.
CREATE FUNCTION outbox.schedule(
    topic           text,
    name            text,
    run_at          timestamptz,
    payload         json        DEFAULT NULL,
    entity_key      text        DEFAULT NULL,
    tenant          text        DEFAULT NULL,
    keep_time       boolean     DEFAULT false,
    destination     text        DEFAULT NULL,
    idempotency_key text        DEFAULT NULL,
    priority        integer     DEFAULT NULL,
    max_attempts    integer     DEFAULT NULL,
    headers         jsonb       DEFAULT NULL,
    body            bytea       DEFAULT NULL,
    content_type    text        DEFAULT NULL,
    traceparent     text        DEFAULT NULL,
    tracestate      text        DEFAULT NULL,
    expires_at      timestamptz DEFAULT NULL
) RETURNS timestamptz
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    timer outbox.timer;
BEGIN
    -- The transaction's settings apply now, since the firing is another transaction.
    priority := coalesce(priority::smallint, outbox.default_priority());
    run_at := greatest(run_at, now());
    idempotency_key := coalesce(idempotency_key, gen_random_uuid()::text);
    IF traceparent IS NULL THEN
        traceparent := nullif(current_setting('outbox.traceparent', true), '');
        IF traceparent IS NOT NULL THEN
            tracestate := nullif(current_setting('outbox.tracestate', true), '');
        END IF;
    END IF;

    timer := ROW(tenant, topic, name, run_at, now(), NULL, NULL, priority, max_attempts, expires_at, destination,
                 entity_key, idempotency_key, content_type, traceparent, tracestate, headers, payload, body);
    RETURN outbox.store_timer(timer, keep_time);
END
$$;

COMMENT ON FUNCTION outbox.schedule IS
    'Sets the timer with this topic, tenant and name, or replaces it. Returns the time at which it fires.';

-- Raises the error that the caller would get for inserting this job, if row-level security applies to the caller.
-- Otherwise returns true. Timers and captures need this check, because the schema owner inserts their jobs. Only a real
-- INSERT evaluates policies exactly, so the function inserts the job and rolls it back.
CREATE FUNCTION outbox.check_policies(job outbox.timer) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF row_security_active('outbox.job') THEN
        BEGIN
            INSERT INTO outbox.job (tenant, topic, run_at, priority, max_attempts, expires_at, destination, entity_key,
                                    idempotency_key, content_type, traceparent, tracestate, headers, payload, body)
            VALUES (job.tenant, job.topic, job.run_at, job.priority, job.max_attempts, job.expires_at, job.destination,
                    job.entity_key, job.idempotency_key, job.content_type, job.traceparent, job.tracestate, job.headers,
                    job.payload, job.body);
            RAISE SQLSTATE 'RL001';
        EXCEPTION WHEN SQLSTATE 'RL001' THEN
            NULL;
        END;
    END IF;
    RETURN true;
END
$$;

-- The argument type of outbox.store_timer. A SECURITY DEFINER function cannot act as its caller, but PostgreSQL checks
-- an argument's domain as the caller. The checks therefore also apply to a direct call of outbox.store_timer. No column
-- has this type, so the checks need not be immutable.
CREATE DOMAIN outbox.permitted_timer AS outbox.timer
    CONSTRAINT caller_may_schedule CHECK (pg_catalog.has_function_privilege('outbox.schedule'::regproc, 'EXECUTE'))
    CONSTRAINT policies_allow_job CHECK (outbox.check_policies(VALUE));

-- Stores a timer for outbox.schedule, and returns the time at which it will fire.
--
-- The timer's job will be inserted by the schema owner, for whom outbox.route is less strict than for a producer. This
-- function therefore validates the timer as that trigger would for a producer, and raises the same errors. It
-- duplicates the trigger's steps 3 and 6, because a shared function would add a call to every INSERT.
-- tests/integration/schema/test_timer_rules.py verifies that the two copies agree.
CREATE FUNCTION outbox.store_timer(timer outbox.permitted_timer, keep_time boolean) RETURNS timestamptz
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    tenant text := timer.tenant;
    topic text := timer.topic;
    name text := timer.name;
    run_at timestamptz := greatest(timer.run_at, now());
    priority smallint := timer.priority;
    max_attempts integer := timer.max_attempts;
    expires_at timestamptz := timer.expires_at;
    destination text := timer.destination;
    entity_key text := timer.entity_key;
    idempotency_key text := timer.idempotency_key;
    content_type text := timer.content_type;
    traceparent text := timer.traceparent;
    tracestate text := timer.tracestate;
    headers jsonb := timer.headers;
    payload json := timer.payload;
    body bytea := timer.body;
    broken text;
BEGIN
    broken := CASE
        WHEN octet_length(destination) > 63 OR destination !~ '^[a-z0-9][a-z0-9_-]*$'
            THEN 'job_destination_is_a_lower_case_name'
        WHEN octet_length(entity_key) > 512 OR entity_key = ''
            THEN 'job_entity_key_is_1_to_512_bytes'
        WHEN octet_length(idempotency_key) > 255 OR idempotency_key ~ $re$^$|[^!-~]|[.,;"\\]$re$
            THEN 'job_idempotency_key_is_visible_ascii_without_dot'
        WHEN octet_length(payload::text) > 1048576
            THEN 'job_payload_is_at_most_1_mib'
        WHEN NOT isfinite(run_at)
            THEN 'job_run_at_is_finite'
        WHEN octet_length(tenant) NOT BETWEEN 1 AND 255
            THEN 'job_tenant_is_1_to_255_bytes'
        WHEN octet_length(topic) > 255 OR topic !~ '^[A-Za-z0-9_][A-Za-z0-9_.:/-]*$'
            THEN 'job_topic_is_dotted_words'
    END;
    IF body IS NOT NULL OR content_type IS NOT NULL OR headers IS NOT NULL THEN
        broken := least(broken COLLATE "C", CASE
            WHEN body IS NOT NULL AND content_type IS NULL
                THEN 'job_body_needs_a_content_type'
            WHEN octet_length(content_type) > 255 OR content_type !~ '^[!-~]([ -~]*[!-~])?$'
                THEN 'job_content_type_is_a_header_value'
            WHEN jsonb_path_exists(headers, '$.keyvalue().key ? (!(@ like_regex "^[-!#$%&''*+.^_`|~0-9A-Za-z]{1,128}$"))', silent => true)
                THEN 'job_header_names_are_tokens'
            WHEN jsonb_path_exists(headers, $path$ $.* ? (!(@ like_regex "^([!-~]([ -~\t]*[!-~])?)?$"))$path$, silent => true)
                THEN 'job_header_values_are_visible_ascii'
            WHEN jsonb_typeof(headers) <> 'object'
                 OR jsonb_path_exists(headers, 'strict $.* ? (@.type() != "string")', silent => true)
                THEN 'job_headers_are_an_object_of_strings'
            WHEN octet_length(headers::text) > 8192
                THEN 'job_headers_are_at_most_8_kib'
            WHEN jsonb_path_exists(headers, '$.keyvalue().key ? (@ like_regex "^(host|content-length|content-type|user-agent|idempotency-key|webhook-.*|traceparent|tracestate|relay-.*|connection|keep-alive|proxy-.*|te|trailer|transfer-encoding|upgrade|expect)$" flag "i")', silent => true)
                THEN 'job_headers_leave_reserved_names_alone'
            WHEN octet_length(body) > 1048576
                THEN 'job_payload_is_at_most_1_mib'
        END);
    END IF;
    IF outbox.is_event_topic(topic)
       AND (broken IS NULL OR broken IN ('job_run_at_is_finite', 'job_topic_is_dotted_words')) THEN
        RAISE EXCEPTION 'new row for relation "job" violates check constraint "job_topic_does_not_begin_with_relay"'
            USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job',
                  CONSTRAINT = 'job_topic_does_not_begin_with_relay',
                  DETAIL = format('The topic "%s" is reserved for events of the relay.', topic);
    END IF;
    IF broken IS NOT NULL THEN
        RAISE EXCEPTION 'new row for relation "job" violates check constraint "%"', broken
            USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job', CONSTRAINT = broken,
                  HINT = 'docs/produce/contract.md of the outbox relay says what to do for each rule.';
    END IF;
    IF topic IS NULL THEN
        RAISE EXCEPTION 'null value in column "topic" of relation "job" violates not-null constraint'
            USING ERRCODE = 'not_null_violation', SCHEMA = 'outbox', TABLE = 'job', COLUMN = 'topic';
    END IF;
    PERFORM outbox.check_job('pending', true, 0, 0, run_at, NULL, NULL, NULL, priority, max_attempts, now(),
                             NULL, '*', entity_key, num_nonnulls(payload, body));
    IF (octet_length(name) BETWEEN 1 AND 512) IS NOT TRUE THEN
        RAISE EXCEPTION 'new row for relation "timer" violates check constraint "timer_name_is_1_to_512_bytes"'
            USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'timer',
                  CONSTRAINT = 'timer_name_is_1_to_512_bytes',
                  HINT = 'Name the timer after what it is about, as in order-42.';
    END IF;

    -- The row is updated and not replaced, so an outbox.unschedule that waits for this transaction still finds it.
    INSERT INTO outbox.timer AS t (tenant, topic, name, run_at, created_at, priority, max_attempts, expires_at,
                                   destination, entity_key, idempotency_key, content_type, traceparent, tracestate,
                                   headers, payload, body)
    VALUES (coalesce(tenant, ''), topic, name, run_at, now(), priority, max_attempts, expires_at, destination,
            entity_key, idempotency_key, content_type, traceparent, tracestate, headers, payload, body)
        ON CONFLICT ON CONSTRAINT timer_pkey DO UPDATE
       SET run_at = CASE WHEN keep_time AND t.failed_at IS NULL THEN t.run_at ELSE excluded.run_at END,
           created_at = excluded.created_at, failed_at = NULL, error = NULL, priority = excluded.priority,
           max_attempts = excluded.max_attempts, expires_at = excluded.expires_at, destination = excluded.destination,
           entity_key = excluded.entity_key, idempotency_key = excluded.idempotency_key,
           content_type = excluded.content_type, traceparent = excluded.traceparent, tracestate = excluded.tracestate,
           headers = excluded.headers, payload = excluded.payload, body = excluded.body
    RETURNING t.run_at INTO run_at;
    RETURN run_at;
END
$$;

-- Cancels a timer, and returns whether it existed. A null or empty topic or name, or an empty tenant, raises an error,
-- because returning false would suggest that the timer had already fired.
CREATE FUNCTION outbox.unschedule(topic text, name text, tenant text DEFAULT NULL) RETURNS boolean
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    -- Force an index scan, because the plan is cached for the session and may be made while the table is empty.
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    IF (topic <> '' AND name <> '') IS NOT TRUE OR tenant = '' THEN
        RAISE EXCEPTION 'outbox.unschedule needs a topic and a name, and a tenant that is NULL or not empty'
            USING ERRCODE = 'invalid_parameter_value', HINT = 'Pass the same values as to outbox.schedule.';
    END IF;
    DELETE FROM outbox.timer t
     WHERE t.tenant = coalesce(unschedule.tenant, '') AND t.topic = unschedule.topic AND t.name = unschedule.name;
    RETURN FOUND;
END
$$;

COMMENT ON FUNCTION outbox.unschedule IS 'Takes a timer back. Returns false if there is none, as after it has fired.';


-- Firing
--
-- These functions are SECURITY DEFINER, because the relay's role may not insert jobs.

-- Converts the timers with the given ctids into jobs, whether or not they are due, and returns the number of jobs. The
-- caller must have locked the rows, which keeps their ctids stable. A timer that was scheduled before its tenant was
-- erased is deleted without a job, because a new tenant with the same name would receive that job.
--
-- `scheduled_at` is set so that the job's age is measured from the timer's due time, however late it fires. If the
-- content is newer than the due time, which `keep_time` allows, the age is measured from the content's last update
-- instead, so that fresh content does not expire.
CREATE FUNCTION outbox.fire_timers(timers tid[]) RETURNS integer
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
DECLARE
    jobs integer;
BEGIN
    WITH fired AS (
        DELETE FROM outbox.timer t WHERE t.ctid = ANY (timers) RETURNING t.*
    )
    INSERT INTO outbox.job (tenant, topic, priority, max_attempts, expires_at, destination, entity_key, idempotency_key,
                            content_type, traceparent, tracestate, headers, payload, body, scheduled_at)
    SELECT nullif(f.tenant, ''), f.topic, f.priority, f.max_attempts, f.expires_at, f.destination, f.entity_key,
           f.idempotency_key, f.content_type, f.traceparent, f.tracestate, f.headers, f.payload, f.body,
           CASE WHEN greatest(f.run_at, f.created_at) < now() THEN greatest(f.run_at, f.created_at) END
      FROM fired f
     WHERE (f.created_at <= (SELECT x.erased_at FROM outbox.erasure x WHERE x.tenant = f.tenant)) IS NOT TRUE
     ORDER BY f.run_at, f.created_at;
    GET DIAGNOSTICS jobs = ROW_COUNT;
    RETURN jobs;
END
$$;

COMMENT ON FUNCTION outbox.fire_timers IS 'Turns the timers with these values of ctid into jobs.';

-- Fires the earliest due timers, skipping locked rows. A call stops after 100 timers or 4 MiB, because producers may be
-- waiting for its row locks. If the batch fails, each timer is retried individually, and a timer whose job is rejected
-- is marked as failed. Returns the numbers of fired and failed (`set_aside`) timers, and the seconds until the next
-- timer is due.
--
-- An advisory lock lets only one replica fire timers at a time. Concurrent calls would interleave their job ids, which
-- could reorder an entity's overdue timers.
CREATE FUNCTION outbox.fire_due_timers(OUT fired integer, OUT set_aside integer, OUT due_in_s float8)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
DECLARE
    due CURSOR FOR SELECT t.ctid, coalesce(octet_length(t.payload::text), octet_length(t.body)) AS bytes
                     FROM outbox.timer t
                    WHERE t.failed_at IS NULL AND t.run_at <= now()
                    ORDER BY t.run_at
                    LIMIT 100
                      FOR UPDATE SKIP LOCKED;
    most_bytes CONSTANT integer := 4 * 1048576;
    bytes integer := 0;
    timers tid[];
    refused_by text;
    usual_timeout CONSTANT text := current_setting('lock_timeout');
BEGIN
    fired := 0;
    set_aside := 0;
    IF outbox.try_lock(122550254464891) THEN
        -- A user's deferred constraint on outbox.job would fail the commit, and so stop all timers for one job.
        SET CONSTRAINTS ALL IMMEDIATE;
        -- A migration or a vacuum can hold up the INSERT and its routing. Waiting for their tables here, before any timer
        -- is locked, holds up no producer.
        PERFORM outbox.fire_timers('{}');
        PERFORM FROM outbox.destination, outbox.routing_failure LIMIT 0;
        -- From here on, only a user's unique index, foreign key or trigger on outbox.job can wait for a producer.
        PERFORM set_config('lock_timeout', '10ms', true);
        BEGIN
            -- The rows are locked inside the block. Locked outside and deleted inside, each would need a multixact.
            FOR timer IN due LOOP
                timers := timers || timer.ctid;
                bytes := bytes + timer.bytes;
                EXIT WHEN bytes >= most_bytes;
            END LOOP;
            PERFORM outbox.fire_timers(timers);
            fired := coalesce(cardinality(timers), 0);
        EXCEPTION WHEN OTHERS OR assert_failure THEN
            -- The locks are gone with the block. Each timer now gets a try of its own.
            bytes := 0;
            FOR timer IN due LOOP
                BEGIN
                    PERFORM outbox.fire_timers(ARRAY[timer.ctid]);
                    fired := fired + 1;
                EXCEPTION
                    WHEN lock_not_available OR deadlock_detected THEN
                        NULL; -- It stays due.
                    WHEN transaction_rollback OR insufficient_resources OR operator_intervention OR system_error
                         OR connection_exception THEN
                        RAISE; -- The server has failed, and not the timer.
                    WHEN OTHERS OR assert_failure THEN
                        GET STACKED DIAGNOSTICS refused_by = CONSTRAINT_NAME;
                        -- The sequence of ids is behind, until `relay advance-ids` has run.
                        IF refused_by = 'job_pkey' THEN
                            RAISE;
                        END IF;
                        UPDATE outbox.timer t
                           SET failed_at = now(), error = left(SQLERRM, 1000)
                         WHERE t.ctid = timer.ctid;
                        set_aside := set_aside + 1;
                END;
                bytes := bytes + timer.bytes;
                EXIT WHEN bytes >= most_bytes;
            END LOOP;
        END;
        -- The commit may have to wait longer, for the lock of NOTIFY.
        PERFORM set_config('lock_timeout', usual_timeout, true);
    END IF;
    due_in_s := (SELECT date_part('epoch', min(t.run_at) - now()) FROM outbox.timer t WHERE t.failed_at IS NULL);
END
$$;

COMMENT ON FUNCTION outbox.fire_due_timers IS 'Fires due timers, and sets aside those whose jobs are refused.';
