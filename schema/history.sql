-- What has happened to jobs and destinations: failed attempts, earlier deliveries, responses, and the audit log.
--
-- This file shows the current schema for reading. The relay never applies it: `relay migrate` applies migrations/.


-- Failed attempts
--
-- They say why a job is not delivered. A successful attempt writes no row here; see `locked_by` in job.sql.

-- `job_id` is no foreign key, because that would lock the job's row for each failure.
CREATE TABLE outbox.attempt (
    job_id      bigint           NOT NULL,
    claim       integer          NOT NULL,            -- the job's `claims`, which never repeats
    attempt     integer          NOT NULL,            -- the job's `attempts`, which a redrive resets
    failed_at   timestamptz      NOT NULL DEFAULT now(),
    replica     text             NOT NULL,
    error_class text             NOT NULL,
    detail      text             NOT NULL,
    status      integer,                              -- the HTTP status, if there was a response
    duration_s  double precision NOT NULL,
    response    bytea            NOT NULL DEFAULT '', -- the start of the response's body
    trace_id    text,
    -- The wait that the receiver has asked of the whole destination.
    retry_after_s      double precision,
    -- Compatibility: only releases 1.10 and 1.11 write and read this, to tell a bad job from an outage.
    other_delivered_at timestamptz,
    CONSTRAINT attempt_pkey PRIMARY KEY (job_id, claim),
    CONSTRAINT attempt_response_is_at_most_4_kib CHECK (octet_length(response) <= 4096),
    CONSTRAINT attempt_trace_id_is_32_hex_digits CHECK (trace_id ~ '^[0-9a-f]{32}$')
);

-- Retention reads attempts by their age.
CREATE INDEX attempt_failed_at ON outbox.attempt (failed_at);

COMMENT ON TABLE outbox.attempt IS
    'One row for each failed attempt, at most 50 of a job, until their age deletes them.';

-- Keeps 50 attempts of a job, since a job can be redriven any number of times. It first deletes the oldest of those that
-- were not charged, whose number the next attempt has too, and then the oldest of all. It skips locked rows, so that a
-- settle never waits for retention.
CREATE FUNCTION outbox.forget_attempts() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM outbox.attempt a
     USING (SELECT b.job_id, b.claim
              FROM outbox.attempt b
             WHERE b.job_id = NEW.job_id
               AND b.claim = ANY (ARRAY(
                   SELECT k.claim
                     FROM outbox.attempt k
                    WHERE k.job_id = NEW.job_id
                    ORDER BY (k.attempt = lead(k.attempt) OVER (ORDER BY k.claim)) IS TRUE, k.claim DESC
                   OFFSET 50))
               FOR UPDATE SKIP LOCKED) surplus
     WHERE a.job_id = surplus.job_id AND a.claim = surplus.claim;
    RETURN NULL;
END
$$;

CREATE TRIGGER attempt_forget AFTER INSERT ON outbox.attempt
    FOR EACH ROW
    WHEN (NEW.claim > 50)
    EXECUTE FUNCTION outbox.forget_attempts();


-- Error responses of deleted jobs
--
-- An error response can repeat the payload, and once its job is deleted, nothing links it to an entity or tenant. Such
-- an orphaned response is therefore cleared by the DELETE itself, whichever release or user runs it.

-- The key includes the time so that an INSERT never waits for another one or conflicts with a replicated row.
CREATE TABLE outbox.orphan_queue (
    job_id    bigint      NOT NULL,
    queued_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT orphan_queue_pkey PRIMARY KEY (job_id, queued_at)
);

COMMENT ON TABLE outbox.orphan_queue IS
    'Deleted jobs whose error responses could not be cleared immediately. Retention and erasure clear them later.';

CREATE TABLE outbox.orphan_scan (
    latest      boolean NOT NULL DEFAULT true, -- the key has only one value, so the table has at most one row
    fingerprint text    NOT NULL,              -- changes if jobs may have bypassed the trigger; see orphan_scan_read.sql
    job_id      bigint  NOT NULL,              -- the primary key of the last attempt scanned
    claim       integer NOT NULL,
    finished    boolean NOT NULL,
    CONSTRAINT orphan_scan_pkey PRIMARY KEY (latest),
    CONSTRAINT orphan_scan_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.orphan_scan IS
    'The progress of erasure''s one-time scan for the error responses of deleted jobs. Delete the row to repeat the scan.';

-- Skips locked attempts, so that deleting a job never waits for them. After one second it only queues the job, because
-- each job can have 50 responses and a large DELETE could otherwise reach its statement timeout on every try.
CREATE FUNCTION outbox.clear_error_responses() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    IF clock_timestamp() < statement_timestamp() + interval '1 s' THEN
        UPDATE outbox.attempt a
           SET response = ''
         WHERE a.job_id = OLD.id
           AND (a.claim = ANY (ARRAY(
                SELECT k.claim FROM outbox.attempt k WHERE k.job_id = OLD.id AND k.response <> '' FOR UPDATE SKIP LOCKED
               ))) IS TRUE;
    END IF;
    IF EXISTS (SELECT FROM outbox.attempt a WHERE a.job_id = OLD.id AND a.response <> '') THEN
        INSERT INTO outbox.orphan_queue (job_id) VALUES (OLD.id);
    END IF;
    RETURN NULL;
END
$$;

-- Only a job with an unsuccessful claim can have failed attempts. With `retention.done_s: 0`, a delivered job is still
-- `running` when it is deleted.
CREATE TRIGGER job_clear_error_responses AFTER DELETE ON outbox.job
    FOR EACH ROW
    WHEN (OLD.claims > (OLD.status = 'done' OR OLD.status = 'running')::integer)
    EXECUTE FUNCTION outbox.clear_error_responses();

-- Erasure relies on the trigger, so it must also fire with session_replication_role = replica.
ALTER TABLE outbox.job ENABLE ALWAYS TRIGGER job_clear_error_responses;


-- Earlier deliveries
--
-- A job's own row has its latest delivery. A statement that makes a delivered job pending copies that here first, so a
-- job that is sent once writes no row.

CREATE TABLE outbox.delivery (
    job_id       bigint      NOT NULL,
    delivered_at timestamptz NOT NULL,
    attempt      integer     NOT NULL,
    status       integer,          -- the HTTP status; NULL, like the duration, if the replica did not record it
    duration_s   double precision,
    CONSTRAINT delivery_pkey PRIMARY KEY (job_id, delivered_at)
);

COMMENT ON TABLE outbox.delivery IS
    'The earlier deliveries of jobs that were resent, redriven or replayed. They are deleted with their job.';

-- A foreign key would search this table for every deleted job. The trigger does so only for one that was sent again,
-- whoever deletes it.
CREATE FUNCTION outbox.forget_deliveries() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    DELETE FROM outbox.delivery d WHERE d.job_id = OLD.id;
    RETURN NULL;
END
$$;

CREATE TRIGGER job_forget AFTER DELETE ON outbox.job
    FOR EACH ROW
    WHEN (OLD.redrive)
    EXECUTE FUNCTION outbox.forget_deliveries();


-- Successful responses
--
-- They have their own table because every row of outbox.attempt counts as a failure.

-- `job_id` is not a foreign key, because `relay disarm-copy` of earlier releases truncates outbox.job without this table.
CREATE TABLE outbox.response (
    job_id       bigint      NOT NULL,
    delivered_at timestamptz NOT NULL, -- the job's `finished_at`, unless the job was resent since
    body         bytea       NOT NULL,
    CONSTRAINT response_pkey PRIMARY KEY (job_id),
    CONSTRAINT response_body_is_at_most_4_kib CHECK (octet_length(body) <= 4096)
);

COMMENT ON TABLE outbox.response IS
    'The start of the latest successful response to a job, if its destination sets store_responses.';

-- A response can repeat the payload, so it must not outlive the job's content. Triggers also cover earlier releases,
-- which do not know this table, and manual statements.
CREATE FUNCTION outbox.forget_response() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    IF TG_OP <> 'TRUNCATE' THEN
        DELETE FROM outbox.response r WHERE r.job_id = OLD.id;
    -- If the statement has truncated both tables, a second TRUNCATE would fail because the table is in use.
    ELSIF pg_relation_size('outbox.response') > 0 THEN
        TRUNCATE outbox.response;
    END IF;
    RETURN NULL;
END
$$;

-- Erasure sets `body`. Only a delivered or resent job can have a response, and the size check avoids the call in a
-- database that stores none.
CREATE TRIGGER job_forget_response AFTER DELETE OR UPDATE OF body ON outbox.job
    FOR EACH ROW
    WHEN ((OLD.status = 'done' OR OLD.redrive) AND pg_catalog.pg_relation_size('outbox.response') > 0)
    EXECUTE FUNCTION outbox.forget_response();

CREATE TRIGGER job_forget_all_responses AFTER TRUNCATE ON outbox.job
    FOR EACH STATEMENT
    EXECUTE FUNCTION outbox.forget_response();


-- The audit log
--
-- An operation is written in the transaction of its change. The relay's role can neither update nor delete one.

CREATE TABLE outbox.operation (
    id          bigint      GENERATED ALWAYS AS IDENTITY,
    at          timestamptz NOT NULL DEFAULT now(),
    actor       text        NOT NULL,              -- a person, or the name of a replica
    verb        text        NOT NULL,              -- such as 'redrive' or 'pause'
    job_id      bigint,                            -- NULL for an operation on a destination
    destination text,
    detail      jsonb       NOT NULL DEFAULT '{}', -- depends on the verb; the key `why` has the actor's reason
    CONSTRAINT operation_pkey PRIMARY KEY (id),
    CONSTRAINT operation_names_an_actor CHECK (actor <> '')
);

-- `relay job show` and `relay operations` read what was done to a job, or to a destination and its jobs.
CREATE INDEX operation_job ON outbox.operation (job_id, id) WHERE job_id IS NOT NULL;
CREATE INDEX operation_destination ON outbox.operation (destination, id);

COMMENT ON TABLE outbox.operation IS
    'One row for each thing that a person did to a job or a destination, or a replica that paused one; nothing '
    'deletes them.';
