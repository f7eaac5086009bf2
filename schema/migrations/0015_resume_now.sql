-- An operator can end the waits of all replicas for a destination.
--
-- why:          after a receiver is repaired, replicas would send nothing until their circuit breakers' waits end
-- locks:        ACCESS EXCLUSIVE on outbox.destination, for as long as the catalog takes
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.destination ADD COLUMN resumed_at timestamptz;

COMMENT ON COLUMN outbox.destination.resumed_at IS 'The last `relay resume --now`: every replica ends a wait for this destination that began before.';
