-- Stores when each destination last took a job. schema/destinations.sql explains the table.
--
-- why:          a replica that does not know of the others' deliveries takes a bad job for an outage
-- locks:        none on an existing table
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.last_delivery (
    destination text        NOT NULL,
    sent_at     timestamptz NOT NULL,
    bad_jobs    bigint[]    NOT NULL,
    CONSTRAINT last_delivery_pkey PRIMARY KEY (destination)
);

COMMENT ON TABLE outbox.last_delivery IS 'When any replica last sent each destination a job that it took.';

GRANT SELECT, INSERT, UPDATE ON outbox.last_delivery TO outbox_relay;
GRANT SELECT ON outbox.last_delivery TO outbox_reader;
