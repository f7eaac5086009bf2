-- While vacuum is held back, the gauges, the sweep and `relay status` continue from a mark.
--
-- why:          they read every dead index entry, so their cost grew for as long as a transaction stayed open
-- locks:        ACCESS EXCLUSIVE on outbox.sample, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.sample ADD COLUMN mark jsonb;

COMMENT ON COLUMN outbox.sample.mark IS
    'While vacuum is held back: the ids of the unfinished jobs, the last id drawn, and the open transactions.';
