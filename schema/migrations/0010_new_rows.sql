-- Triggers act on new jobs only, and no time is infinite.
--
-- why:          a restore inserts rows that are no new jobs: routed again, a discarded one would be delivered, and a
--               retried one would seem to have been scheduled; and `now() - created_at` has to have a value
-- locks:        ACCESS EXCLUSIVE on outbox.job, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

-- A row that lacks what every stored row has is new, and so is one that was created in this transaction: only an owner
-- can say otherwise, and a restore does. What a stored row has in `run_at`, the relay may have moved.
CREATE OR REPLACE TRIGGER job_normalise BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.run_at IS NULL OR NEW.priority IS NULL OR NEW.idempotency_key IS NULL
          OR (NEW.created_at = now()
              AND (NEW.run_at <> NEW.created_at
                   OR (NEW.traceparent IS NULL AND current_setting('outbox.traceparent', true) <> ''))))
    EXECUTE FUNCTION outbox.normalise();

-- A stored row without a destination is unrouted or discarded.
CREATE OR REPLACE TRIGGER job_route BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.destination IS NULL AND NEW.status = 'pending')
    EXECUTE FUNCTION outbox.route();

-- For rows to come; the next migration looks at those that are there, without this lock.
ALTER TABLE outbox.job ADD CONSTRAINT job_times_are_finite CHECK (
    isfinite(created_at) AND isfinite(scheduled_at) AND isfinite(run_at)
    AND isfinite(locked_until) AND isfinite(finished_at)) NOT VALID;

-- `relay check` and a replica that starts compare what was drawn with what is there.
GRANT SELECT ON SEQUENCE outbox.job_id_seq, outbox.operation_id_seq TO outbox_relay;
