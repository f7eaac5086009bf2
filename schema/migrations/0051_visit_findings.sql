-- Lets a replica that only visits the database report what is wrong with itself.
--
-- why:          a replica that has refused its configuration has no row in outbox.replica while the database sleeps
-- locks:        outbox.visit, briefly; the new column rewrites nothing
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.visit ADD COLUMN findings jsonb NOT NULL DEFAULT '{}';

COMMENT ON COLUMN outbox.visit.findings IS
    'By replica, the findings about itself at its last visit, and until when they count, in seconds since the epoch.';
