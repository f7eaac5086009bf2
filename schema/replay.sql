-- Replays, which send delivered jobs again. docs/operate/replay.md describes them for operators.
--
-- This file shows the current schema for reading. The relay never applies it: `relay migrate` applies migrations/.

-- `relay replay` inserts a row, and the replicas do the work in short steps: they collect the selected jobs in
-- outbox.replay_job, and then make them pending again, entity by entity. Each step stores its progress here, so any
-- replica can take the next one.
CREATE TABLE outbox.replay (
    id              bigint           GENERATED ALWAYS AS IDENTITY,

    -- The request. `since` and `until` are times of delivery.
    destination     text             NOT NULL,
    topic           text,
    entity_key      text,
    since           timestamptz      NOT NULL,
    until           timestamptz      NOT NULL,
    job_limit       bigint,
    rate_per_s      double precision NOT NULL,
    refused         text[]           NOT NULL DEFAULT '{}', -- entity keys that are left out for having too many jobs
    actor           text             NOT NULL,
    why             text,
    started_at      timestamptz      NOT NULL DEFAULT now(),

    -- The progress.
    collected_up_to timestamptz      NOT NULL,               -- the `finished_at` after which collecting continues
    collected       boolean          NOT NULL DEFAULT false,
    jobs            bigint           NOT NULL DEFAULT 0,
    delivered       bigint           NOT NULL DEFAULT 0,
    dead            bigint           NOT NULL DEFAULT 0,
    due_up_to       timestamptz      NOT NULL DEFAULT now(), -- jobs are scheduled up to this time, at `rate_per_s`
    stopped_at      timestamptz,                             -- when an operator asked to stop it
    ended_at        timestamptz,

    CONSTRAINT replay_pkey PRIMARY KEY (id),
    CONSTRAINT replay_rate_is_positive CHECK (rate_per_s > 0)
);

-- A destination has one replay at a time, so that no job is in two of them.
CREATE UNIQUE INDEX replay_running ON outbox.replay (destination) WHERE ended_at IS NULL;

COMMENT ON TABLE outbox.replay IS 'One row for each replay of delivered jobs, with its progress; nothing deletes them.';

CREATE TABLE outbox.replay_job (
    replay_id    bigint      NOT NULL,
    due          boolean     NOT NULL DEFAULT false, -- the job was made pending again
    entity_key   text        NOT NULL,               -- '' for an unordered job, since a primary key allows no NULL
    job_id       bigint      NOT NULL,

    -- A replay overwrites these columns of the job, and `relay replay stop` restores them.
    redrive      boolean     NOT NULL,
    attempts     integer     NOT NULL,
    priority     smallint    NOT NULL,
    run_at       timestamptz NOT NULL,
    scheduled_at timestamptz,
    finished_at  timestamptz NOT NULL,
    answer       text,                               -- the HTTP status from the job's `locked_by`

    -- `due` divides a replay's rows into two ranges: the next entities to send, and the jobs whose end is awaited.
    CONSTRAINT replay_job_pkey PRIMARY KEY (replay_id, due, entity_key, job_id)
);

COMMENT ON TABLE outbox.replay_job IS 'The jobs that a running replay has not finished, and their columns before it.';
