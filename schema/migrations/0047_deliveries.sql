-- Keeps the deliveries that a resend replaces, and lets a chore retry the jobs of an endpoint.
--
-- why:          sending a job again erased the record of its delivery; and a repaired endpoint waited out its backoff
-- locks:        SHARE ROW EXCLUSIVE on outbox.job, for the trigger; ACCESS EXCLUSIVE on outbox.endpoint_chore
-- old replicas: may run
-- transaction:  one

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

REVOKE EXECUTE ON FUNCTION outbox.forget_deliveries FROM PUBLIC;

CREATE TRIGGER job_forget AFTER DELETE ON outbox.job
    FOR EACH ROW
    WHEN (OLD.redrive)
    EXECUTE FUNCTION outbox.forget_deliveries();

GRANT SELECT, INSERT, DELETE ON outbox.delivery TO outbox_relay;
GRANT SELECT ON outbox.delivery TO outbox_reader;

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
    )
    INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
    SELECT move_jobs.actor, 'move', r.new_id, move_jobs.destination,
           jsonb_build_object('old_id', r.old_id, 'inserted', r.created_at)
      FROM removed r
     WHERE r.claims > 0
$$;

ALTER TABLE outbox.endpoint_chore ADD COLUMN retry boolean NOT NULL DEFAULT false;

-- The earlier comment named a page that has moved.
COMMENT ON TABLE outbox.sample IS 'The latest values of the gauges that cost a query: [name, destination, reason, value].';
