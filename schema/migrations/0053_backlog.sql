-- Stores the true size of the backlog, which one replica counts for all.
--
-- why:          a count that stops at a cap says nothing about a large backlog, and a full one is too slow for each page
-- locks:        outbox.traffic, briefly; the new column rewrites nothing
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.backlog (
    latest     boolean          NOT NULL DEFAULT true,
    counted_at timestamptz      NOT NULL,
    took_s     double precision NOT NULL,
    complete   boolean          NOT NULL,
    counts     jsonb            NOT NULL,
    earlier    jsonb            NOT NULL,
    CONSTRAINT backlog_pkey PRIMARY KEY (latest),
    CONSTRAINT backlog_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.backlog IS 'The latest count of all unfinished jobs and dead letters, by destination.';

ALTER TABLE outbox.traffic ADD COLUMN capped boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN outbox.traffic.backlog IS 'The largest sampled number of jobs that waited.';
COMMENT ON COLUMN outbox.traffic.capped IS 'Whether backlog or dead is only a lower bound.';

GRANT SELECT, INSERT, UPDATE ON outbox.backlog TO outbox_relay;
GRANT SELECT ON outbox.backlog TO outbox_reader;
