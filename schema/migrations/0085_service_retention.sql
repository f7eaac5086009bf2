-- Records how long each service that shares the database keeps its history.
--
-- why:          the shortest retention of any service applied to every job, even if it was only the default
-- locks:        none that block other sessions
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.service_retention (
    service      bytea       NOT NULL,
    destinations text[]      NOT NULL,
    endpoints    boolean     NOT NULL,
    done_s       float8      NOT NULL,
    attempt_s    float8      NOT NULL,
    recorded_at  timestamptz NOT NULL,
    CONSTRAINT service_retention_pkey PRIMARY KEY (service)
);

COMMENT ON TABLE outbox.service_retention IS 'How long each service that shares this database keeps its history.';

GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.service_retention TO outbox_relay;
GRANT SELECT ON outbox.service_retention TO outbox_reader;
