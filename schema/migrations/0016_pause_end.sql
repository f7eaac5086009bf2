-- A pause can have an end.
--
-- why:          a pause for a maintenance was forgotten, and the destination got nothing until somebody noticed
-- locks:        ACCESS EXCLUSIVE on outbox.destination, for as long as the catalog takes
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.destination ADD COLUMN paused_until timestamptz;

COMMENT ON COLUMN outbox.destination.paused_until IS 'When a replica ends the pause; null if a person has to.';
