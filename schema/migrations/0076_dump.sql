-- Lets outbox_relay read outbox.strict_commit, like every other outbox table.
--
-- why:          pg_dump failed for a login with this role, because it locks every table that it dumps
-- locks:        none on a table
-- old replicas: may run
-- transaction:  one

GRANT SELECT ON outbox.strict_commit TO outbox_relay;
