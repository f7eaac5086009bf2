-- Lets outbox_relay read the only table and sequence that it could not read.
--
-- why:          pg_dump failed for a login with this role, because it locks every table and reads every sequence
-- locks:        none on a table
-- old replicas: may run
-- transaction:  one

GRANT SELECT ON outbox.strict_commit TO outbox_relay;
GRANT SELECT ON SEQUENCE outbox.replay_id_seq TO outbox_relay;
