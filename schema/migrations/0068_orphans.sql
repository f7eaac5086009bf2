-- Adds a trigger that clears a job's error responses when the job is deleted, and two tables that track the responses
-- that remain. Responses that are already orphaned are left to the first erasure, which scans for them in batches.
--
-- why:          earlier releases and manual statements left responses behind, so each erasure scanned all attempts
-- locks:        SHARE ROW EXCLUSIVE on outbox.job, briefly
-- old replicas: may run
-- transaction:  one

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

REVOKE EXECUTE ON FUNCTION outbox.clear_error_responses FROM PUBLIC;
GRANT SELECT, INSERT, DELETE ON outbox.orphan_queue TO outbox_relay;
GRANT SELECT, INSERT, UPDATE ON outbox.orphan_scan TO outbox_relay;
GRANT SELECT ON outbox.orphan_queue, outbox.orphan_scan TO outbox_reader;
