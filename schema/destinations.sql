-- The destinations: who subscribes to which topics, and which of them are paused or failing.
--
-- This file shows the current schema for reading. The relay never applies it: `relay migrate` applies migrations/.

-- Routing happens in the producer's transaction, so the database must know the subscriptions. URLs and secrets are only
-- in the replicas' configuration. A job has no foreign key to this table, since it may name a destination that a later
-- deploy registers.
CREATE TABLE outbox.destination (
    -- `relay sync` copies these from the configuration.
    name          text        NOT NULL,
    topics        text[]      NOT NULL DEFAULT '{}',    -- exact topics, prefixes such as 'order.*', or '*'
    on_dead       text        NOT NULL DEFAULT 'block', -- whether a dead letter stops its lane
    generation    bigint      NOT NULL DEFAULT 0,       -- the rollout; a lower one never overwrites a higher one
    registered_at timestamptz NOT NULL DEFAULT now(),   -- when a sync last changed them
    retired_at    timestamptz,                          -- no new job is routed to it, and its jobs stay

    -- No replica sends to a paused destination, but jobs are still routed to it.
    paused_at     timestamptz,
    paused_why    text,
    resumed_at    timestamptz,
    paused_until  timestamptz,

    -- All replicas share these, so that a failure causes one event (events.sql).
    failing_since timestamptz,
    failing_why   text,
    failing       boolean     NOT NULL DEFAULT false,

    CONSTRAINT destination_pkey PRIMARY KEY (name),
    CONSTRAINT destination_name_is_lower_case CHECK (name ~ '^[a-z0-9][a-z0-9_-]{0,62}$'),
    CONSTRAINT destination_on_dead_is_block_or_skip CHECK (on_dead IN ('block', 'skip')),
    CONSTRAINT destination_paused_says_why CHECK ((paused_at IS NULL) = (paused_why IS NULL))
);

-- outbox.subscribers (insert.sql) looks up a topic's patterns here. Without `fastupdate`, the index has no list of
-- pending entries that each look-up would have to read.
CREATE INDEX destination_topics ON outbox.destination USING gin (topics) WITH (fastupdate = off);

COMMENT ON TABLE outbox.destination IS 'Written by `relay sync`, and by pause and resume; nobody else.';
COMMENT ON COLUMN outbox.destination.resumed_at IS
    'The last `relay resume --now`: every replica ends a wait for this destination that began before.';
COMMENT ON COLUMN outbox.destination.paused_until IS 'When a replica ends the pause; null if a person has to.';
COMMENT ON COLUMN outbox.destination.failing_since IS
    'When attempts began to fail, if no replica has delivered a job since; a resume sets it to null.';
COMMENT ON COLUMN outbox.destination.failing_why IS 'Why an attempt failed at that time, or when `failing` was set.';
COMMENT ON COLUMN outbox.destination.failing IS
    'Whether attempts have failed for failing_after_s; true until the next delivery.';

-- Heartbeats write a row here whenever its destination has taken a job. That is no column of outbox.destination, which
-- every INSERT and every claim reads: while vacuum is held back, they would have to pass all its versions.
CREATE TABLE outbox.last_delivery (
    destination text        NOT NULL,
    sent_at     timestamptz NOT NULL, -- the start of the request
    bad_jobs    bigint[]    NOT NULL, -- up to two that have failed since; see relay/engine/fleet/health_decision.py
    CONSTRAINT last_delivery_pkey PRIMARY KEY (destination)
);

COMMENT ON TABLE outbox.last_delivery IS 'When any replica last sent each destination a job that it took.';

-- A finding compares the two rows of a destination, to say that its successes have turned into web pages.
CREATE TABLE outbox.last_success (
    destination text        NOT NULL,
    is_web_page boolean     NOT NULL,
    sent_at     timestamptz NOT NULL,
    CONSTRAINT last_success_pkey PRIMARY KEY (destination, is_web_page)
);

COMMENT ON TABLE outbox.last_success IS
    'When each destination was last sent a job that it took with a web page, and one that it took with a plain answer.';

-- A claim calls this only for a retry. As a subquery it would cost every claim its set-up. Times are in seconds from
-- now, and `Failing` in relay/model/delivery.py explains the values.
CREATE FUNCTION outbox.failure_state(
    destination text, planned_at timestamptz, failure_since timestamptz, failure_kind text, not_before timestamptz
) RETURNS json
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN json_build_array(
        date_part('epoch', planned_at) - date_part('epoch', now()), date_part('epoch', failure_since - now()),
        failure_kind, not_before IS NULL,
        (SELECT date_part('epoch', l.sent_at - now())
           FROM outbox.last_delivery l
          WHERE l.destination = failure_state.destination AND l.sent_at <= clock_timestamp()));
END
$$;

COMMENT ON FUNCTION outbox.failure_state IS 'What a replica needs to plan the next request of a retry that it claims.';
