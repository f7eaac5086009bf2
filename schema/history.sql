-- The history of jobs and destinations: failed attempts, earlier deliveries, stored responses, and the audit log.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.


-- Failed attempts
--
-- These rows explain why a job has not been delivered. A successful attempt is recorded in the job's own row instead;
-- see `locked_by` in job.sql.

-- `job_id` is not a foreign key, because the foreign key check would lock the job's row on every failure.
CREATE TABLE outbox.attempt (
    job_id      bigint           NOT NULL,
    claim       integer          NOT NULL,            -- the job's `claims` counter, which is never reset
    attempt     integer          NOT NULL,            -- the job's `attempts` counter, which a redrive resets
    failed_at   timestamptz      NOT NULL DEFAULT now(),
    replica     text             NOT NULL,
    error_class text             NOT NULL,
    detail      text             NOT NULL,
    status      integer,                              -- the HTTP status, if there was a response
    duration_s  double precision NOT NULL,
    response    bytea            NOT NULL DEFAULT '', -- the first 4 KiB of the response body
    trace_id    text,
    -- The response's Retry-After delay, if it applied to the whole destination.
    retry_after_s      double precision,
    -- Unused. Data-only dumps name this column, so they could not be restored without it.
    other_delivered_at timestamptz,
    CONSTRAINT attempt_pkey PRIMARY KEY (job_id, claim),
    CONSTRAINT attempt_response_is_at_most_4_kib CHECK (octet_length(response) <= 4096),
    CONSTRAINT attempt_trace_id_is_32_hex_digits CHECK (trace_id ~ '^[0-9a-f]{32}$')
);

-- Retention uses this index to scan attempts by age.
CREATE INDEX attempt_failed_at ON outbox.attempt (failed_at);

COMMENT ON TABLE outbox.attempt IS
    'One row for each failed attempt, at most 50 of a job, until their age deletes them.';

-- Limits a job's history to 50 attempts, because a job can be redriven any number of times. Attempts that did not count
-- toward `max_attempts` are deleted first, oldest first; they are recognized by having the same number as the next
-- attempt. After that, the oldest remaining attempts are deleted. Locked rows are skipped, so that a settle never waits
-- for retention.
CREATE FUNCTION outbox.prune_attempts() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM outbox.attempt a
     WHERE a.job_id = NEW.job_id
       AND a.claim = ANY (ARRAY(
           SELECT b.claim
             FROM outbox.attempt b
            WHERE b.job_id = NEW.job_id
              AND b.claim = ANY (ARRAY(
                  SELECT k.claim
                    FROM outbox.attempt k
                   WHERE k.job_id = NEW.job_id
                   ORDER BY (k.attempt = lead(k.attempt) OVER (ORDER BY k.claim)) IS TRUE, k.claim DESC
                  OFFSET 50))
              FOR UPDATE SKIP LOCKED));
    RETURN NULL;
END
$$;

CREATE TRIGGER attempt_forget AFTER INSERT ON outbox.attempt
    FOR EACH ROW
    WHEN (NEW.claim > 50)
    EXECUTE FUNCTION outbox.prune_attempts();


-- Error responses of deleted jobs
--
-- An error response can echo the payload, and once its job is deleted, nothing links the response to an entity or
-- tenant for erasure. A trigger therefore clears such orphaned responses as part of the DELETE, whichever release or
-- user runs it.

-- Deleted jobs whose error responses still have to be cleared. The primary key includes the time, so that an INSERT
-- never waits for a concurrent INSERT or conflicts with a replicated row.
CREATE TABLE outbox.orphan_queue (
    job_id    bigint      NOT NULL,
    queued_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT orphan_queue_pkey PRIMARY KEY (job_id, queued_at)
);

COMMENT ON TABLE outbox.orphan_queue IS
    'Deleted jobs whose error responses could not be cleared immediately. Retention and erasure clear them later.';

CREATE TABLE outbox.orphan_scan (
    latest      boolean NOT NULL DEFAULT true, -- constant primary key, which limits the table to one row
    fingerprint text    NOT NULL,              -- changes if the trigger may have been bypassed (orphan_scan_read.sql)
    job_id      bigint  NOT NULL,              -- with `claim`, the primary key of the last attempt scanned
    claim       integer NOT NULL,
    finished    boolean NOT NULL,
    CONSTRAINT orphan_scan_pkey PRIMARY KEY (latest),
    CONSTRAINT orphan_scan_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.orphan_scan IS
    'The progress of erasure''s one-time scan for the error responses of deleted jobs. Delete the row to repeat the scan.';

-- Clears the stored error responses of a deleted job. Locked attempts are skipped, so that the DELETE never waits, and
-- the job is added to outbox.orphan_queue instead. Once the statement has run for one second, all further jobs are only
-- queued: each job can have 50 responses, so a large DELETE could otherwise time out on every try.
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

-- The WHEN clause skips jobs that cannot have failed attempts, because they were never claimed or succeeded on their
-- only claim. `running` counts as a success, because with `retention.done_s: 0` a delivered job is deleted in that
-- status.
CREATE TRIGGER job_clear_error_responses AFTER DELETE ON outbox.job
    FOR EACH ROW
    WHEN (OLD.claims > (OLD.status = 'done' OR OLD.status = 'running')::integer)
    EXECUTE FUNCTION outbox.clear_error_responses();

-- Erasure relies on the trigger, so it must also fire with session_replication_role = replica.
ALTER TABLE outbox.job ENABLE ALWAYS TRIGGER job_clear_error_responses;


-- Earlier deliveries
--
-- A job's latest delivery is stored in the job's own row. Any statement that makes a delivered job pending again first
-- copies that delivery to this table, so jobs that are sent only once have no row here. If a resend is stopped or
-- refused, the delivery moves back to the job's row.

CREATE TABLE outbox.delivery (
    job_id       bigint      NOT NULL,
    delivered_at timestamptz NOT NULL,
    attempt      integer     NOT NULL,
    status       integer,          -- the HTTP status; NULL, like the duration, if the replica did not record it
    duration_s   double precision,
    -- In a job's latest row, the state of its current resend: `queued`, `begun` once a request for its entity may have
    -- arrived, or `stopped` if the entity is finishing after a stop. NULL if no later job is to follow it.
    resend       text,
    CONSTRAINT delivery_pkey PRIMARY KEY (job_id, delivered_at)
);

COMMENT ON TABLE outbox.delivery IS
    'The earlier deliveries of jobs that were resent, redriven or replayed. They are deleted with their job.';

-- Deletes the earlier deliveries and the redrive of a deleted job. Cascading foreign keys would search both tables for
-- every deleted job, whereas the trigger fires only for jobs that were sent again.
CREATE FUNCTION outbox.delete_deliveries() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    DELETE FROM outbox.delivery d WHERE d.job_id = OLD.id;
    DELETE FROM outbox.redrive r WHERE r.job_id = OLD.id;
    RETURN NULL;
END
$$;

CREATE TRIGGER job_forget AFTER DELETE ON outbox.job
    FOR EACH ROW
    WHEN (OLD.redrive OR OLD.revived)
    EXECUTE FUNCTION outbox.delete_deliveries();


-- Successful responses
--
-- Successful responses have their own table, because every row of outbox.attempt counts as a failure.

-- `job_id` is not a foreign key, because a cascade would search this table for every deleted job.
CREATE TABLE outbox.response (
    job_id       bigint      NOT NULL,
    delivered_at timestamptz NOT NULL, -- the job's `finished_at`, unless the job was resent since
    body         bytea       NOT NULL,
    CONSTRAINT response_pkey PRIMARY KEY (job_id),
    CONSTRAINT response_body_is_at_most_4_kib CHECK (octet_length(body) <= 4096)
);

COMMENT ON TABLE outbox.response IS
    'The start of the latest successful response to a job, if its destination sets store_responses.';

-- Deletes a job's stored response when the job or its content is deleted, because a response can echo the payload.
-- Using triggers also covers manual statements.
CREATE FUNCTION outbox.delete_response() RETURNS trigger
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

-- The trigger also fires on updates of `body`, because erasure overwrites that column. Only a delivered or resent job
-- can have a stored response, and the size check skips the call in databases that store no responses.
CREATE TRIGGER job_forget_response AFTER DELETE OR UPDATE OF body ON outbox.job
    FOR EACH ROW
    WHEN ((OLD.status = 'done' OR OLD.redrive) AND pg_catalog.pg_relation_size('outbox.response') > 0)
    EXECUTE FUNCTION outbox.delete_response();

CREATE TRIGGER job_forget_all_responses AFTER TRUNCATE ON outbox.job
    FOR EACH STATEMENT
    EXECUTE FUNCTION outbox.delete_response();


-- The audit log
--
-- Each audit entry (an operation) is written in the same transaction as the change that it records. The relay's role
-- can neither update nor delete entries. Operators may delete them, so lasting state belongs in operation_state.sql.

CREATE TABLE outbox.operation (
    id          bigint      GENERATED ALWAYS AS IDENTITY,
    at          timestamptz NOT NULL DEFAULT now(),
    actor       text        NOT NULL,              -- a person, or the name of a replica
    verb        text        NOT NULL,              -- such as 'redrive' or 'pause'
    job_id      bigint,                            -- NULL for an operation on a destination
    destination text,
    detail      jsonb       NOT NULL DEFAULT '{}', -- depends on the verb; the key `why` contains the actor's reason
    CONSTRAINT operation_pkey PRIMARY KEY (id),
    CONSTRAINT operation_names_an_actor CHECK (actor <> '')
);

-- `relay job show` and `relay operations` use these indexes to list the audit entries of a job or a destination.
CREATE INDEX operation_job ON outbox.operation (job_id, id) WHERE job_id IS NOT NULL;
CREATE INDEX operation_destination ON outbox.operation (destination, id);

COMMENT ON TABLE outbox.operation IS
    'One row for each thing that a person did to a job or a destination, or a replica that paused one; nothing '
    'deletes them.';
