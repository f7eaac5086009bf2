-- The destination registry: each destination's topic subscriptions, and whether it is paused or failing.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.

-- Jobs are routed in the producer's transaction, so subscriptions must be stored in the database. URLs and secrets
-- exist only in the replicas' configuration. outbox.job has no foreign key to this table, because a job may name a
-- destination that a later deployment registers.
CREATE TABLE outbox.destination (
    -- `relay sync` copies these columns from the configuration.
    name          text        NOT NULL,
    topics        text[]      NOT NULL DEFAULT '{}',    -- exact topics, prefixes such as 'order.*', or '*'
    on_dead       text        NOT NULL DEFAULT 'block', -- whether a dead letter blocks later jobs of its entity
    generation    bigint      NOT NULL DEFAULT 0,       -- rollout number; a lower one never overwrites a higher one
    registered_at timestamptz NOT NULL DEFAULT now(),   -- when `relay sync` last changed these columns
    retired_at    timestamptz,                          -- once set, no new jobs are routed here; existing jobs are kept

    -- No replica sends to a paused destination, but jobs are still routed to it.
    paused_at     timestamptz,
    paused_why    text,
    resumed_at    timestamptz,
    paused_until  timestamptz,

    -- Failure state. It is shared by all replicas, so that an outage produces only one event (events.sql).
    failing_since timestamptz,
    failing_why   text,
    failing       boolean     NOT NULL DEFAULT false,

    CONSTRAINT destination_pkey PRIMARY KEY (name),
    CONSTRAINT destination_name_is_lower_case CHECK (name ~ '^[a-z0-9][a-z0-9_-]{0,62}$'),
    CONSTRAINT destination_on_dead_is_block_or_skip CHECK (on_dead IN ('block', 'skip')),
    CONSTRAINT destination_paused_says_why CHECK ((paused_at IS NULL) = (paused_why IS NULL))
);

-- outbox.subscribers (insert.sql) uses this index to look up the patterns that match a topic. `fastupdate` is off so
-- that lookups do not have to scan a GIN pending list.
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

-- Each destination's latest successful delivery, which replicas record with their heartbeats. This is not a column of
-- outbox.destination, because every job INSERT and every claim reads that table. While a long transaction prevents
-- vacuuming, those reads would have to skip all the dead row versions left by the frequent updates.
CREATE TABLE outbox.last_delivery (
    destination text        NOT NULL,
    sent_at     timestamptz NOT NULL, -- when the request started
    bad_jobs    bigint[]    NOT NULL, -- up to two poison jobs since then; see relay/engine/fleet/health_decision.py
    CONSTRAINT last_delivery_pkey PRIMARY KEY (destination)
);

COMMENT ON TABLE outbox.last_delivery IS 'When any replica last sent each destination a job that it took.';

-- Up to two rows per destination: its latest 2xx response that was a web page, and its latest ordinary 2xx response.
-- The finding answers_are_web_pages compares them to detect that a destination has started to return web pages, such as
-- a home page. A login page is a failure if the destination has an ordinary response, or a page with `has_other_page`.
CREATE TABLE outbox.last_success (
    destination text        NOT NULL,
    is_web_page boolean     NOT NULL,
    sent_at     timestamptz NOT NULL,
    has_other_page boolean  NOT NULL DEFAULT false, -- whether any of the pages was not a login page
    CONSTRAINT last_success_pkey PRIMARY KEY (destination, is_web_page)
);

COMMENT ON TABLE outbox.last_success IS
    'When each destination was last sent a job that it took with a web page, and one that it took with a plain answer.';

-- Returns the retry state of a claimed job as a JSON array; `RetryState` in relay/model/delivery.py describes the
-- values. Times are in seconds relative to now. This is a function so that only retries pay for it: a subquery would
-- add its startup cost to every claim.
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
