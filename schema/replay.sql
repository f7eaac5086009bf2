-- Replays, which send delivered jobs again. docs/operate/replay.md describes them for operators.
--
-- This file documents the current schema and is never applied. `relay migrate` applies the files in migrations/.

-- `relay replay` inserts a row, and replicas do the work in short batches. They first collect the selected jobs in
-- outbox.replay_job, and then make those jobs pending again, entity by entity. Each batch saves its progress in this
-- table, so any replica can run the next batch.
CREATE TABLE outbox.replay (
    id              bigint           GENERATED ALWAYS AS IDENTITY,

    -- The replay's parameters. `since` and `until` select jobs by their delivery time.
    destination     text             NOT NULL,
    topic           text,
    entity_key      text,
    since           timestamptz      NOT NULL,
    until           timestamptz      NOT NULL,
    job_limit       bigint,
    rate_per_s      double precision NOT NULL,
    refused         text[]           NOT NULL DEFAULT '{}', -- entity keys to exclude
    actor           text             NOT NULL,
    why             text,
    started_at      timestamptz      NOT NULL DEFAULT now(),

    -- The replay's progress.
    collected_up_to timestamptz      NOT NULL,               -- cursor: collection resumes after this `finished_at`
    collected       boolean          NOT NULL DEFAULT false,
    jobs            bigint           NOT NULL DEFAULT 0,
    delivered       bigint           NOT NULL DEFAULT 0,
    dead            bigint           NOT NULL DEFAULT 0,
    due_up_to       timestamptz      NOT NULL DEFAULT now(), -- jobs have been scheduled up to this time at `rate_per_s`
    stopped_at      timestamptz,                             -- when an operator requested a stop
    ended_at        timestamptz,
    refused_jobs    bigint           NOT NULL DEFAULT 0,     -- jobs that the receiver rejected as duplicates
    exact           boolean          NOT NULL DEFAULT true,  -- whether only the selected jobs are sent (`--force`)
    skipped         bigint           NOT NULL DEFAULT 0,     -- jobs whose later job cannot be resent
    stop_forced     boolean          NOT NULL DEFAULT false, -- whether the stop also ends entities that have begun

    CONSTRAINT replay_pkey PRIMARY KEY (id),
    CONSTRAINT replay_rate_is_positive CHECK (rate_per_s > 0)
);

-- Allows only one running replay per destination, so that no job belongs to two replays.
CREATE UNIQUE INDEX replay_running ON outbox.replay (destination) WHERE ended_at IS NULL;

COMMENT ON TABLE outbox.replay IS 'One row for each replay of delivered jobs, with its progress; nothing deletes them.';

CREATE TABLE outbox.replay_job (
    replay_id    bigint      NOT NULL,
    due          boolean     NOT NULL DEFAULT false, -- whether the job has been made pending again
    entity_key   text        NOT NULL,               -- '' for an unordered job, since a primary key allows no NULL
    job_id       bigint      NOT NULL,

    -- The job's original values of the columns that a replay overwrites. A stop or a refusal restores them, but takes
    -- `attempts`, `run_at` and `answer` from outbox.delivery. Only 1.21.0 reads those three columns here.
    redrive      boolean     NOT NULL,
    attempts     integer     NOT NULL,
    priority     smallint    NOT NULL,
    run_at       timestamptz NOT NULL,
    scheduled_at timestamptz,
    finished_at  timestamptz NOT NULL,
    answer       text,                               -- the HTTP status from the job's `locked_by`

    -- `due` splits a replay's rows into two index ranges: jobs that have yet to be requeued (false), and requeued jobs
    -- that have yet to finish (true).
    CONSTRAINT replay_job_pkey PRIMARY KEY (replay_id, due, entity_key, job_id)
);

COMMENT ON TABLE outbox.replay_job IS 'The jobs that a running replay has not finished, and their columns before it.';
