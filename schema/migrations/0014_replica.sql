-- Replicas know of each other.
--
-- why:          limits for the whole fleet are shared by the replicas that are alive, all of them respect a receiver's
--               Retry-After, and `relay status` lists them, also behind a pooler
-- locks:        none that anybody can wait for: everything here is new
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.replica (
    name         text        NOT NULL,
    version      text        NOT NULL,
    started_at   timestamptz NOT NULL,
    seen_at      timestamptz NOT NULL DEFAULT now(),
    -- Its first beat after the row was committed. A replica that was seen later has read this row.
    joined_at    timestamptz,
    destinations text[]      NOT NULL,
    rate_totals  jsonb       NOT NULL DEFAULT '{}',
    state        jsonb       NOT NULL DEFAULT '{}',
    CONSTRAINT replica_pkey PRIMARY KEY (name)
);

GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.replica TO outbox_relay;
GRANT SELECT ON outbox.replica TO outbox_reader;

COMMENT ON TABLE outbox.replica IS 'One row for each replica, which updates it every 5 s; after 15 s without an update it does not count.';
COMMENT ON COLUMN outbox.replica.destinations IS 'The destinations that it sends to.';
COMMENT ON COLUMN outbox.replica.rate_totals IS 'The configured rate_per_s_total of each destination that has one.';
COMMENT ON COLUMN outbox.replica.state IS 'By destination, what is not normal there: the state of its circuit breaker with its end, and the last error. Times are in seconds since the epoch.';
