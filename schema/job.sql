-- The jobs: their table, the states that a row can have, and the indexes.
--
-- This file shows the current schema for reading. The relay never applies it: `relay migrate` applies migrations/.

CREATE SCHEMA outbox;

-- Returns the priority of a job that names none: that of the setting outbox.priority, or 1. A copy of a job names the
-- priority of its original, and so does not depend on the setting.
CREATE FUNCTION outbox.default_priority() RETURNS smallint
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- A setting that was local to an earlier transaction is empty in this one, not unknown.
    setting text := coalesce(nullif(current_setting('outbox.priority', true), ''), '1');
BEGIN
    IF setting <> ALL ('{0,1,2,3}') THEN
        RAISE EXCEPTION 'invalid value for parameter "outbox.priority": "%"', setting
            USING ERRCODE = 'invalid_parameter_value',
                  HINT = 'Set it to 0, 1, 2 or 3, of which 0 is sent first. An empty value means none.';
    END IF;
    RETURN setting::smallint;
END
$$;

-- One row is one event for one destination. A producer inserts it (insert.sql), a replica claims it and settles it, and
-- retention deletes it. The jobs with the same destination and entity key are a lane, which is delivered in the order
-- of ids. ARCHITECTURE.md lists every change of `status`.
CREATE TABLE outbox.job (
    -- Without a cache, all sessions draw their ids in one order.
    id              bigint      GENERATED ALWAYS AS IDENTITY (CACHE 1),

    -- The state. These columns are stored together and before the content, so that an UPDATE that stays on its page
    -- logs only their bytes, and not the payload again.
    status          text        NOT NULL DEFAULT 'pending',
    holds_lane      boolean     NOT NULL DEFAULT true,  -- the job counts for the order of its lane
    redrive         boolean     NOT NULL DEFAULT false, -- the request has the header Relay-Redrive
    attempts        integer     NOT NULL DEFAULT 0,
    claims          integer     NOT NULL DEFAULT 0,     -- never decreases, unlike `attempts`
    run_at          timestamptz NOT NULL DEFAULT now(),
    locked_until    timestamptz,                        -- the end of the lease
    finished_at     timestamptz,
    -- Compatibility: a delivered job has the HTTP status of the response here, such as '200', or NULL if its replica
    -- did not record one. `run_at` is then the start of the last attempt. New columns for them would be stored behind
    -- the payload, which each delivery would log again, and reordering the columns would rewrite every user's table.
    locked_by       text,

    -- The event and how to send it. docs/produce/contract.md explains the columns that a producer writes.
    -- The trigger could not tell a default of 1 from an explicit 1. The CASE spares most INSERTs the call.
    priority        smallint    NOT NULL DEFAULT CASE WHEN pg_catalog.current_setting('outbox.priority', true) <> ''
                                                      THEN outbox.default_priority() ELSE 1::smallint END,
    max_attempts    integer,
    created_at      timestamptz NOT NULL DEFAULT now(),
    scheduled_at    timestamptz,
    destination     text,                               -- NULL until the job is routed
    topic           text        NOT NULL,
    entity_key      text,                               -- NULL for an unordered job, which is in no lane
    idempotency_key text        NOT NULL DEFAULT gen_random_uuid()::text,
    content_type    text,
    traceparent     text,
    tracestate      text,
    headers         jsonb,
    payload         json,                               -- not jsonb, which would change the bytes that are signed
    body            bytea,

    -- Compatibility: this column is state too, but PostgreSQL can add a column only at the end. It is rarely written.
    reported_at     timestamptz,

    -- The rules that discard a job unsent (docs/operate/rules.md). A producer writes `expires_at`, and the relay the
    -- others. All are NULL where no rule is used, and so take no space.
    expires_at      timestamptz,
    discard_reason  text,
    superseded_by   bigint,
    revived         boolean,

    -- The customer whose endpoints get the job (endpoints.sql).
    tenant          text,

    -- A job that has failed (docs/reference/retries.md). These count only while `attempts` is above 0 and `run_at` is
    -- not after `planned_at`, since an earlier release changes those two without them.
    planned_at      timestamptz,
    failure_since   timestamptz,
    failure_kind    text,
    not_before      timestamptz,

    CONSTRAINT job_pkey PRIMARY KEY (id)
) WITH (
    -- Each page has room for the new versions of its rows that the claim and the settle write.
    fillfactor = 50,
    -- Every job leaves dead rows, and by default vacuum would wait until they are a fifth of the table.
    autovacuum_vacuum_scale_factor = 0.01,
    autovacuum_vacuum_threshold = 1000,
    autovacuum_vacuum_insert_scale_factor = 0.05,
    autovacuum_analyze_scale_factor = 0.05,
    autovacuum_vacuum_cost_delay = 0
);

-- The content is not compressed, so that a claim need not decompress it.
ALTER TABLE outbox.job
    ALTER COLUMN payload SET STORAGE EXTERNAL,
    ALTER COLUMN body SET STORAGE EXTERNAL;

COMMENT ON TABLE outbox.job IS 'One job for one destination. Producers insert; only the relay updates.';
COMMENT ON COLUMN outbox.job.id IS 'Order within (destination, entity_key).';
COMMENT ON COLUMN outbox.job.holds_lane IS
    'The job is, or stands behind, the holder of its lane; true for a dead job whose lane stands still.';
COMMENT ON COLUMN outbox.job.attempts IS 'Spent of the retry budget; counted when the job is claimed.';
COMMENT ON COLUMN outbox.job.claims IS 'How often the job was claimed; with locked_by it is the fencing token.';
COMMENT ON COLUMN outbox.job.run_at IS
    'When the job is due; the relay moves it on a retry. Of a delivered job, when its last attempt began.';
COMMENT ON COLUMN outbox.job.locked_by IS
    'Of a running job, the replica and the statement that claimed it. Of a delivered job, the HTTP status of the '
    'response.';
COMMENT ON COLUMN outbox.job.scheduled_at IS
    'The run_at that the producer asked for, where it lay in the future; after a replay, when the job became due '
    'again.';
COMMENT ON COLUMN outbox.job.reported_at IS 'When an event was written because this dead job holds back others.';
COMMENT ON COLUMN outbox.job.expires_at IS 'No request starts after this time, unless the job is revived.';
COMMENT ON COLUMN outbox.job.discard_reason IS
    'Why the relay has discarded the job, such as expired, superseded or filtered. Null if a person has.';
COMMENT ON COLUMN outbox.job.superseded_by IS 'The later job of the lane for which this one was discarded.';
COMMENT ON COLUMN outbox.job.revived IS 'True once a person has replayed or redriven the job; no rule applies to it.';
COMMENT ON COLUMN outbox.job.tenant IS 'The application''s id of a customer. Only its endpoints can get the job.';
COMMENT ON COLUMN outbox.job.planned_at IS
    'When a failed job has its next attempt. A request before that time is an early try, which uses no attempt.';
COMMENT ON COLUMN outbox.job.failure_since IS 'When the job began to fail.';
COMMENT ON COLUMN outbox.job.failure_kind IS 'The kind of its last failure, such as unavailable or rejected.';
COMMENT ON COLUMN outbox.job.not_before IS
    'No early try comes sooner. Null once the job was made due because one had arrived that had failed like it.';


-- Rules for every row
--
-- One function has all rules that must hold after an UPDATE too. A trigger calls it for each UPDATE, and insert.sql for
-- each new row that could break one. They are not CHECKs, because PostgreSQL parses every CHECK of a table again for
-- each statement, and the producers' INSERTs would pay for that.

-- Returns true, or raises check_violation with the name of the first broken rule. As in a CHECK, NULL breaks no rule.
-- It takes columns and not the row, since PostgreSQL would copy the row together with its payload.
--
-- Compatibility: programs match on the names in these errors, so each rule is reported as a constraint of its own.
CREATE FUNCTION outbox.check_job(
    status text, holds_lane boolean, attempts integer, claims integer, run_at timestamptz, locked_until timestamptz,
    finished_at timestamptz, locked_by text, priority smallint, max_attempts integer, created_at timestamptz,
    scheduled_at timestamptz, destination text, entity_key text, payloads integer
) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    broken text;
BEGIN
    -- Claims and settles write these two states, and this test is much shorter than the rules. It may be stricter than
    -- they are, but never more lenient.
    IF attempts BETWEEN 1 AND claims AND priority = 1 AND max_attempts IS NULL AND scheduled_at IS NULL
       AND destination IS NOT NULL AND isfinite(created_at) AND isfinite(run_at)
       AND (CASE WHEN holds_lane
                 THEN status = 'running' AND isfinite(locked_until) AND locked_by IS NOT NULL AND finished_at IS NULL
                 ELSE status = 'done' AND isfinite(finished_at) AND octet_length(locked_by) = 3 AND locked_until IS NULL
            END) THEN
        RETURN true;
    END IF;
    broken := CASE
        WHEN attempts NOT BETWEEN 0 AND claims
            THEN 'job_attempts_within_claims'
        WHEN status = 'blocked' AND entity_key IS NULL
            THEN 'job_blocked_has_an_entity'
        WHEN (status IN ('done', 'dead', 'discarded')) <> (finished_at IS NOT NULL)
            THEN 'job_finished_has_a_time'
        WHEN CASE WHEN status IN ('done', 'discarded') THEN holds_lane
                  WHEN status = 'dead' THEN holds_lane AND entity_key IS NULL
                  ELSE NOT holds_lane END
            THEN 'job_holds_lane_until_finished'
        WHEN max_attempts NOT BETWEEN 1 AND 1000
            THEN 'job_max_attempts_is_1_to_1000'
        WHEN claims = 0 AND payloads <> 1
            THEN 'job_needs_exactly_one_of_payload_and_body'
        WHEN priority NOT BETWEEN 0 AND 3
            THEN 'job_priority_is_0_to_3'
        WHEN (status = 'running') <> (locked_until IS NOT NULL)
             OR CASE status WHEN 'running' THEN locked_by IS NULL
                            WHEN 'done' THEN octet_length(locked_by) <> 3
                            ELSE locked_by IS NOT NULL END
            THEN 'job_running_has_a_lease'
        WHEN status = 'running' AND claims = 0
            THEN 'job_running_was_claimed'
        WHEN status NOT IN ('pending', 'running', 'blocked', 'done', 'dead', 'discarded', 'unrouted')
            THEN 'job_status_is_known'
        WHEN NOT (isfinite(created_at) AND isfinite(scheduled_at) AND isfinite(run_at) AND isfinite(locked_until)
                  AND isfinite(finished_at))
            THEN 'job_times_are_finite'
        WHEN CASE WHEN destination IS NULL THEN status NOT IN ('unrouted', 'discarded') ELSE status = 'unrouted' END
            THEN 'job_without_destination_is_unrouted'
    END;
    IF broken IS NOT NULL THEN
        RAISE EXCEPTION 'new row for relation "job" violates check constraint "%"', broken
            USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job', CONSTRAINT = broken;
    END IF;
    RETURN true;
END
$$;

-- Is never reached while outbox.check_job raises its own errors.
CREATE FUNCTION outbox.refuse_update() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION 'new row for relation "job" violates check constraint "job_is_valid"'
        USING ERRCODE = 'check_violation', SCHEMA = 'outbox', TABLE = 'job', CONSTRAINT = 'job_is_valid';
END
$$;

-- The WHEN clause does the work, as soon as a row is written, so PostgreSQL queues no event for a valid row. A trigger
-- BEFORE UPDATE would lock each row first, and write that lock to the log.
CREATE TRIGGER job_is_valid AFTER UPDATE ON outbox.job
    FOR EACH ROW
    WHEN (NOT outbox.check_job(
        NEW.status, NEW.holds_lane, NEW.attempts, NEW.claims, NEW.run_at, NEW.locked_until, NEW.finished_at,
        NEW.locked_by, NEW.priority, NEW.max_attempts, NEW.created_at, NEW.scheduled_at, NEW.destination,
        NEW.entity_key, num_nonnulls(NEW.payload, NEW.body)))
    EXECUTE FUNCTION outbox.refuse_update();


-- Indexes
--
-- Each one is partial, so a delivered job is only in the primary key and in job_finished.

-- Claims read the due jobs here. For each destination and priority, first attempts and retries are separate ranges, so
-- that a claim finds a new job behind any number of due retries.
CREATE INDEX job_due ON outbox.job (destination, priority, (attempts > 0), run_at, id) WHERE status = 'pending';

-- At most one job of a lane runs, whatever a replica does. Unordered jobs do not conflict, because their key is NULL.
-- The sweep reads this index for expired leases.
CREATE UNIQUE INDEX job_running ON outbox.job (destination, entity_key) WHERE status = 'running';

-- The lowest id of a lane is its next job.
--
-- Compatibility: running jobs are in this index too. Leaving them out would save some write-ahead log, but replicas of
-- earlier releases could not find a lane's next job.
CREATE INDEX job_lane ON outbox.job (destination, entity_key, id) WHERE holds_lane AND entity_key IS NOT NULL;

-- Retention and replays read finished jobs by their age.
CREATE INDEX job_finished ON outbox.job (finished_at) WHERE status IN ('done', 'discarded');

-- Operators list the dead letters and the unrouted jobs.
CREATE INDEX job_dead ON outbox.job (destination, id) WHERE status = 'dead';
CREATE INDEX job_unrouted ON outbox.job (id) WHERE status = 'unrouted';

-- Retention reads dead letters by their age. Every dead letter has a `finished_at`: the second condition only keeps the
-- index out of the plans of statements that do not ask for that time.
CREATE INDEX job_died ON outbox.job (finished_at) WHERE status = 'dead' AND finished_at IS NOT NULL;

-- The dead letters that stop their lanes, for reports, and for a destination that changes to `on_dead: skip`.
CREATE INDEX job_standing ON outbox.job (destination, id) WHERE status = 'dead' AND holds_lane;
