-- What was delivered, over time.
--
-- why:          a replica's own counters end with its process, and do not include the other replicas
-- locks:        none that anybody can wait for: everything here is new
-- old replicas: may run
-- transaction:  one

-- What older replicas deliver meanwhile is not counted.
CREATE TABLE outbox.traffic (
    step        text        NOT NULL,
    at          timestamptz NOT NULL,
    destination text        NOT NULL,
    delivered   integer     NOT NULL DEFAULT 0,
    failed      integer     NOT NULL DEFAULT 0,
    backlog     integer     NOT NULL DEFAULT 0,
    dead        integer     NOT NULL DEFAULT 0,
    durations   integer[]   NOT NULL DEFAULT '{}',
    CONSTRAINT traffic_pkey PRIMARY KEY (step, at, destination),
    CONSTRAINT traffic_step_is_known CHECK (step IN ('minute', 'hour'))
) WITH (
    -- The newest rows are updated every few seconds.
    fillfactor = 70,
    autovacuum_vacuum_scale_factor = 0.05
);

GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.traffic TO outbox_relay;
GRANT SELECT ON outbox.traffic TO outbox_reader;

COMMENT ON TABLE outbox.traffic IS 'What all replicas did for each destination: minutes for 2 hours, hours for 8 days. Steps without attempts and backlog have no row.';
COMMENT ON COLUMN outbox.traffic.at IS 'When the step began.';
COMMENT ON COLUMN outbox.traffic.failed IS 'Failed attempts, including those that were retried.';
COMMENT ON COLUMN outbox.traffic.backlog IS 'The largest sampled number of jobs that waited; the samples have limits.';
COMMENT ON COLUMN outbox.traffic.dead IS 'The largest sampled number of dead letters.';
COMMENT ON COLUMN outbox.traffic.durations IS 'The number of attempts in each bucket of the metric relay.attempt.duration.';
