-- The state that keeps deployments from losing or leaking events while replicas have different configurations.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.
--
-- In these tables, the destination 'ep.*' stands for all endpoints and their topic catalog.

-- What `relay sync` and `relay run --migrate` have decided about a destination, besides its current topics. These are
-- not columns of outbox.destination, because every job INSERT reads that table.
CREATE TABLE outbox.sync_state (
    destination    text   NOT NULL,
    removed_topics text[] NOT NULL, -- removed by `relay sync`, so a start or reload does not add them again
    omitted_topics text[] NOT NULL, -- still subscribed, although the latest sync or `--migrate` start did not list them
    url_hash       text,            -- 16 bits, which tell URLs apart but are too few to confirm a guessed secret
    CONSTRAINT sync_state_pkey PRIMARY KEY (destination)
);

COMMENT ON TABLE outbox.sync_state IS 'The topics that syncs have removed from a destination or left out.';


-- Unlisted topics
--
-- A replica sends a routed job only if its own configuration lists the job's topic. It parks any other job that it
-- claims: the job stays pending and keeps its lane, but is not due. A replica that lists the topic makes the job due
-- again. See relay/engine/parking.

-- A statement that adds or removes parked jobs first locks their topic's row, so a parked job always has one.
CREATE TABLE outbox.unlisted_topic (
    destination text        NOT NULL,
    topic       text        NOT NULL,
    since       timestamptz NOT NULL DEFAULT now(), -- no replica that lists the topic has seen this row since then
    parked_at   timestamptz NOT NULL DEFAULT now(), -- when a replica last claimed a job with this topic and left it
    CONSTRAINT unlisted_topic_pkey PRIMARY KEY (destination, topic)
);

COMMENT ON TABLE outbox.unlisted_topic IS 'The topics of jobs that a replica left to other replicas. Usually empty.';

-- This is a separate table for the same reasons as outbox.expiry. A row is stale once its job has finished or has been
-- claimed again. A parked job becomes due after an hour anyway, so a job that loses its row is not stuck.
CREATE TABLE outbox.parked_job (
    destination text        NOT NULL,
    topic       text        NOT NULL,
    job_id      bigint      NOT NULL,
    claims      integer     NOT NULL, -- the job's `claims` while it is parked
    planned_at  timestamptz,          -- a retry's `planned_at` before it was parked
    CONSTRAINT parked_job_pkey PRIMARY KEY (destination, topic, job_id)
) WITH (
    autovacuum_vacuum_scale_factor = 0.01,
    autovacuum_vacuum_threshold = 1000
);

COMMENT ON TABLE outbox.parked_job IS 'The jobs that wait for a replica that lists their topic. Usually empty.';

-- Returns whether any subscription pattern matches a topic. Keep in sync with relay/rules/matching/topics.py.
CREATE FUNCTION outbox.matches_topic(patterns text[], topic text) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN topic = ANY (patterns)
        OR EXISTS (SELECT
                     FROM unnest(patterns) AS p (pattern)
                    WHERE right(p.pattern, 1) = '*' AND starts_with(topic, left(p.pattern, -1))
                      AND NOT (p.pattern = '*' AND outbox.is_event_topic(topic)));
END
$$;

-- Returns when the jobs of a topic that has been unlisted `since` become dead letters, or NULL if they keep waiting.
-- They keep waiting if the latest sync listed the topic, or if the destination has no topics and is being drained.
-- A replica that lets the database sleep sees the jobs only at its next visit, so that interval is added.
CREATE FUNCTION outbox.abandoned_at(destination text, topic text, since timestamptz) RETURNS timestamptz
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    subscribed text[] := CASE destination
        WHEN 'ep.*' THEN ARRAY(SELECT t.name FROM outbox.topic t)
        ELSE (SELECT d.topics FROM outbox.destination d WHERE d.name = abandoned_at.destination) END;
    wanted text[] := ARRAY(SELECT unnest(subscribed)
                           EXCEPT
                           SELECT unnest(s.omitted_topics)
                             FROM outbox.sync_state s
                            WHERE s.destination = abandoned_at.destination);
    visit_s double precision := (SELECT v.every_s
                                   FROM outbox.visit v
                                  WHERE v.seen_at > now() - (2 * v.every_s + 30) * interval '1 s');
BEGIN
    RETURN CASE WHEN (subscribed <> '{}' OR destination = 'ep.*') AND NOT outbox.matches_topic(wanted, topic)
                THEN since + (60 + coalesce(visit_s, 0)) * interval '1 s' END;
END
$$;
