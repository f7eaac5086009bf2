-- Delivered jobs can be sent again.
--
-- why:          a receiver that lost its data gets it back, in order for each entity, while producers go on
-- locks:        none that anybody can wait for: both tables are new; the comment locks outbox.job for a moment
-- old replicas: may run
-- transaction:  one

CREATE TABLE outbox.replay (
    id              bigint           GENERATED ALWAYS AS IDENTITY,
    destination     text             NOT NULL,
    topic           text,
    entity_key      text,
    since           timestamptz      NOT NULL,
    until           timestamptz      NOT NULL,
    job_limit       bigint,
    rate_per_s      double precision NOT NULL,
    refused         text[]           NOT NULL DEFAULT '{}',
    actor           text             NOT NULL,
    why             text,
    started_at      timestamptz      NOT NULL DEFAULT now(),
    -- What has been done so far.
    collected_up_to timestamptz      NOT NULL,
    collected       boolean          NOT NULL DEFAULT false,
    jobs            bigint           NOT NULL DEFAULT 0,
    delivered       bigint           NOT NULL DEFAULT 0,
    dead            bigint           NOT NULL DEFAULT 0,
    due_up_to       timestamptz      NOT NULL DEFAULT now(),
    stopped_at      timestamptz,
    ended_at        timestamptz,
    CONSTRAINT replay_pkey PRIMARY KEY (id),
    CONSTRAINT replay_rate_is_positive CHECK (rate_per_s > 0)
);

-- One replay of a destination at a time, so that no two of them overlap.
CREATE UNIQUE INDEX replay_running ON outbox.replay (destination) WHERE ended_at IS NULL;

-- The jobs of the replays that run, with what `relay replay stop` restores. A row is deleted when its job has ended.
CREATE TABLE outbox.replay_job (
    replay_id    bigint      NOT NULL,
    due          boolean     NOT NULL DEFAULT false,
    -- Empty for a job without an entity key.
    entity_key   text        NOT NULL,
    job_id       bigint      NOT NULL,
    redrive      boolean     NOT NULL,
    attempts     integer     NOT NULL,
    priority     smallint    NOT NULL,
    run_at       timestamptz NOT NULL,
    scheduled_at timestamptz,
    finished_at  timestamptz NOT NULL,
    -- Read from both sides: the next entities to send, and the jobs that are due or running.
    CONSTRAINT replay_job_pkey PRIMARY KEY (replay_id, due, entity_key, job_id)
);

GRANT SELECT, INSERT, UPDATE ON outbox.replay TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.replay_job TO outbox_relay;
GRANT SELECT ON outbox.replay, outbox.replay_job TO outbox_reader;

COMMENT ON TABLE outbox.replay IS 'One row for each replay of delivered jobs, with its progress; nothing deletes them.';
COMMENT ON TABLE outbox.replay_job IS 'The jobs that a running replay has not finished, and their columns before it.';
COMMENT ON COLUMN outbox.job.scheduled_at IS 'The run_at that the producer asked for, where it lay in the future; after a replay, when the job became due again.';
