-- Stores the state that lets an entity's later jobs follow a resent job.
--
-- why:          a replay or resend could deliver an entity's old job last
-- locks:        ACCESS EXCLUSIVE on outbox.delivery and outbox.replay, briefly; no column needs a rewrite
-- old replicas: may run
-- transaction:  one

ALTER TABLE outbox.delivery ADD COLUMN resend text;

ALTER TABLE outbox.replay
    ADD COLUMN exact boolean NOT NULL DEFAULT true,
    ADD COLUMN skipped bigint NOT NULL DEFAULT 0,
    ADD COLUMN stop_forced boolean NOT NULL DEFAULT false;

GRANT UPDATE ON outbox.delivery TO outbox_relay;
GRANT EXECUTE ON FUNCTION outbox.subscribers, outbox.pruned_until TO outbox_reader;
