-- State that operations leave behind, such as the time of a job's last redrive.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- Operators may delete any row of the audit log (history.sql), so later decisions depend on these tables instead. One
-- trigger writes them when an operation is logged, whichever release or function performs the operation.

-- When each job was last redriven or resent. A replay sets the job's `scheduled_at` instead. The rows are deleted with
-- their jobs.
--
-- Migration 0090 copies a limited number of redrives. If it leaves any out, it adds a row with `job_id` 0, whose time is
-- an upper bound for them; see redriven_at.sql.
CREATE TABLE outbox.redrive (
    job_id      bigint      NOT NULL,
    redriven_at timestamptz NOT NULL,
    endpoint    text,                 -- NULL if the job has a configured destination
    CONSTRAINT redrive_pkey PRIMARY KEY (job_id)
);

-- The portal uses this index to detect that a resend has started since its preview.
CREATE INDEX redrive_endpoint ON outbox.redrive (endpoint, redriven_at) WHERE endpoint IS NOT NULL;

COMMENT ON TABLE outbox.redrive IS 'When each job was last redriven or resent.';

-- A portal resend that has reached the hourly limit continues from here, even in a later session.
CREATE TABLE outbox.resend_position (
    endpoint text        NOT NULL,
    fields   jsonb       NOT NULL, -- the form fields that define the range
    cursor   text        NOT NULL,
    saved_at timestamptz NOT NULL,
    CONSTRAINT resend_position_pkey PRIMARY KEY (endpoint)
);

COMMENT ON TABLE outbox.resend_position IS 'Where the unfinished portal resend of each endpoint continues.';

-- A merge needs the first registration, whereas each rollout updates outbox.destination.registered_at.
CREATE TABLE outbox.registration (
    destination   text        NOT NULL,
    registered_at timestamptz NOT NULL,
    CONSTRAINT registration_pkey PRIMARY KEY (destination)
);

COMMENT ON TABLE outbox.registration IS 'When each destination was first registered.';

-- A backfill erases its copies of these jobs before it ends. There is no foreign key, because its check would make an
-- erasure wait for the batch that is being copied.
CREATE TABLE outbox.backfill_erasure (
    destination text   NOT NULL, -- identifies the backfill
    job_id      bigint NOT NULL,
    CONSTRAINT backfill_erasure_pkey PRIMARY KEY (destination, job_id)
);

COMMENT ON TABLE outbox.backfill_erasure IS 'The jobs of a running backfill''s source or destination that were erased.';

-- Replicas treat a new audit log entry as a sign that jobs may have changed. A deletion can remove an entry before they
-- have seen it, so a deletion is such a sign too. Unlike a row, a sequence neither makes deletions wait for each other
-- nor conflicts with a restore into emptied tables.
CREATE SEQUENCE outbox.log_deleted_at MINVALUE 0 START 0;

COMMENT ON SEQUENCE outbox.log_deleted_at IS 'When audit log rows were last deleted, in microseconds since the epoch.';

CREATE FUNCTION outbox.store_operation_state() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    IF TG_OP <> 'INSERT' THEN
        PERFORM setval('outbox.log_deleted_at', (extract(epoch FROM clock_timestamp()) * 1e6)::bigint, false);
    ELSIF NEW.verb = 'redrive' AND NEW.job_id IS NOT NULL THEN
        INSERT INTO outbox.redrive (job_id, redriven_at, endpoint)
        VALUES (NEW.job_id, NEW.at, CASE WHEN starts_with(NEW.destination, 'ep.') THEN NEW.destination END)
            ON CONFLICT (job_id) DO UPDATE SET redriven_at = excluded.redriven_at, endpoint = excluded.endpoint;
    ELSIF NEW.verb = 'erase' AND NEW.job_id IS NOT NULL THEN
        -- A backfill that is not visible yet waits for this transaction before it copies any job.
        INSERT INTO outbox.backfill_erasure (destination, job_id)
        SELECT b.destination, NEW.job_id
          FROM outbox.backfill b
         WHERE NEW.destination IN (b.source, b.destination) AND b.ended_at IS NULL AND b.aborted_at IS NULL
            ON CONFLICT DO NOTHING;
    ELSIF NEW.verb = 'endpoint resend' AND NEW.detail ->> 'cursor' IS NOT NULL THEN
        INSERT INTO outbox.resend_position (endpoint, fields, cursor, saved_at)
        VALUES (NEW.destination, NEW.detail -> 'range', NEW.detail ->> 'cursor', NEW.at)
            ON CONFLICT (endpoint) DO UPDATE
               SET fields = excluded.fields, cursor = excluded.cursor, saved_at = excluded.saved_at;
    ELSIF NEW.verb IN ('endpoint resend', 'stop resend', 'endpoint delete') THEN
        DELETE FROM outbox.resend_position p WHERE p.endpoint = NEW.destination;
    ELSIF NEW.verb IN ('register', 'backfill') THEN
        INSERT INTO outbox.registration (destination, registered_at) VALUES (NEW.destination, NEW.at)
            ON CONFLICT DO NOTHING;
    ELSIF NEW.verb = 'backfill abort' THEN
        DELETE FROM outbox.backfill_erasure e WHERE e.destination = NEW.destination;
        -- The abort removes the destination, unless the backfill is a merge.
        DELETE FROM outbox.registration r WHERE r.destination = NEW.destination AND NEW.detail -> 'merge' IS NULL;
    ELSIF NEW.verb = 'catalogue' THEN
        -- Disabling endpoints rewrites every topic as unrouted.
        UPDATE outbox.endpoint_setting s
           SET topics_removed_at = s.topics_removed_at || (
               SELECT coalesce(jsonb_object_agg(t.name, NEW.at), '{}')
                 FROM jsonb_array_elements_text(
                          (NEW.detail -> 'removed')
                          || CASE WHEN NEW.detail -> 'enabled' = 'false' THEN NEW.detail -> 'written' ELSE '[]' END
                      ) AS t (name))
         WHERE s.latest;
    END IF;
    RETURN NULL;
END
$$;

-- An entry whose time predates the transaction is being restored, and so is the state that it left.
CREATE TRIGGER operation_store_state AFTER INSERT ON outbox.operation
    FOR EACH ROW
    WHEN (NEW.at >= now() AND NEW.verb IN ('redrive', 'erase', 'endpoint resend', 'stop resend', 'endpoint delete',
                                           'register', 'backfill', 'backfill abort', 'catalogue'))
    EXECUTE FUNCTION outbox.store_operation_state();

CREATE TRIGGER operation_store_deletion AFTER DELETE OR TRUNCATE ON outbox.operation
    FOR EACH STATEMENT
    EXECUTE FUNCTION outbox.store_operation_state();
