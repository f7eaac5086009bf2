-- State shared by all replicas (relay processes): membership, and statistics for metrics, the dashboard and
-- autoscalers.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.


-- Replicas
--
-- Replicas never connect to each other. They use this table to divide fleet-wide limits among themselves, and to share
-- the Retry-After delays that they receive. See docs/design/fleet.md.

CREATE TABLE outbox.replica (
    name         text        NOT NULL,
    version      text        NOT NULL,
    started_at   timestamptz NOT NULL,
    seen_at      timestamptz NOT NULL DEFAULT now(), -- time of the last heartbeat
    -- Time of the first heartbeat after this row was committed. Any replica with a later `seen_at` has read this row.
    joined_at    timestamptz,
    destinations text[]      NOT NULL,
    rate_totals  jsonb       NOT NULL DEFAULT '{}',
    state        jsonb       NOT NULL DEFAULT '{}',
    -- Hashes of the destinations' URLs and secrets. They detect replicas that configure different receivers under the
    -- same destination name, which would split the destination's jobs between those receivers.
    fingerprint  text,
    fingerprints jsonb       NOT NULL DEFAULT '{}',
    CONSTRAINT replica_pkey PRIMARY KEY (name)
);

COMMENT ON TABLE outbox.replica IS
    'One row for each replica, which updates it every 5 s; after 15 s without an update it does not count.';
COMMENT ON COLUMN outbox.replica.destinations IS 'The destinations that it sends to.';
COMMENT ON COLUMN outbox.replica.rate_totals IS 'The configured rate_per_s_total of each destination that has one.';
COMMENT ON COLUMN outbox.replica.state IS
    'By destination, what is not normal there: the state of its circuit breaker with its end, whether a limit for all '
    'replicas is reached, and the last error. Times are in seconds since the epoch.';
COMMENT ON COLUMN outbox.replica.fingerprint IS
    'One slow, salted hash of the URLs and signing secrets of all its destinations; null until it has seen another '
    'replica.';
COMMENT ON COLUMN outbox.replica.fingerprints IS
    'For each destination that it shares with a replica that has another fingerprint: such hashes of the URL and of '
    'each signing secret, and since when, in seconds since the epoch.';

-- Unused, except that release 1.21.0 truncates this table. Drop it once that release can no longer run on the schema.
CREATE TABLE outbox.replica_topics (
    replica       text        NOT NULL,
    topics        jsonb       NOT NULL,
    fingerprint   text        NOT NULL,
    first_seen_at timestamptz NOT NULL,
    kept          jsonb       NOT NULL DEFAULT '{}',
    expires_at    timestamptz NOT NULL,
    stopped       boolean     NOT NULL DEFAULT false,
    CONSTRAINT replica_topics_pkey PRIMARY KEY (replica)
);

COMMENT ON TABLE outbox.replica_topics IS
    'The topics in each replica''s configuration, which `relay run --migrate` does not unsubscribe.';


-- Statistics

-- A cache for the gauges that require a query. In each interval, the first replica runs the query and stores the result
-- here, and the other replicas read it.
CREATE TABLE outbox.sample (
    latest   boolean     NOT NULL DEFAULT true, -- constant primary key, which limits the table to one row
    taken_at timestamptz NOT NULL DEFAULT now(),
    taken_by text        NOT NULL,
    gauges   jsonb       NOT NULL,
    mark     jsonb,
    CONSTRAINT sample_pkey PRIMARY KEY (latest),
    CONSTRAINT sample_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.sample IS
    'The latest values of the gauges that cost a query: [name, destination, reason, value].';
COMMENT ON COLUMN outbox.sample.mark IS
    'While vacuum is held back: the ids of the unfinished jobs, the last id drawn, and the open transactions.';

-- The latest full count of the backlog. The gauges and `relay status` stop counting at a cap, so one replica counts all
-- jobs to provide the numbers beyond that cap.
CREATE TABLE outbox.backlog (
    latest     boolean          NOT NULL DEFAULT true, -- constant primary key, which limits the table to one row
    counted_at timestamptz      NOT NULL,
    took_s     double precision NOT NULL,              -- duration; the next count waits 50 * min(this, previous)
    complete   boolean          NOT NULL,              -- false if the count was stopped early
    counts     jsonb            NOT NULL,
    earlier    jsonb            NOT NULL,              -- backlog sizes over the last minute, for computing the trend
    CONSTRAINT backlog_pkey PRIMARY KEY (latest),
    CONSTRAINT backlog_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.backlog IS 'The latest count of all unfinished jobs and dead letters, by destination.';

-- Delivery statistics per destination, by minute and by hour. Every replica adds its counts to these rows, because its
-- in-memory counters are lost when it exits.
CREATE TABLE outbox.traffic (
    step        text        NOT NULL,
    at          timestamptz NOT NULL,
    destination text        NOT NULL,
    delivered   integer     NOT NULL DEFAULT 0,
    failed      integer     NOT NULL DEFAULT 0,
    backlog     integer     NOT NULL DEFAULT 0,
    dead        integer     NOT NULL DEFAULT 0,
    durations   integer[]   NOT NULL DEFAULT '{}',
    -- The number of jobs discarded by each kind of rule.
    expired     integer     NOT NULL DEFAULT 0,
    superseded  integer     NOT NULL DEFAULT 0,
    filtered    integer     NOT NULL DEFAULT 0,
    capped      boolean     NOT NULL DEFAULT false,
    CONSTRAINT traffic_pkey PRIMARY KEY (step, at, destination),
    CONSTRAINT traffic_step_is_known CHECK (step IN ('minute', 'hour'))
) WITH (
    -- The newest rows are updated every few seconds.
    fillfactor = 70,
    autovacuum_vacuum_scale_factor = 0.05
);

COMMENT ON TABLE outbox.traffic IS
    'What all replicas did for each destination: minutes for 2 hours, hours for 8 days. Steps without attempts and '
    'backlog have no row.';
COMMENT ON COLUMN outbox.traffic.at IS 'When the step began.';
COMMENT ON COLUMN outbox.traffic.failed IS 'Failed attempts, including those that were retried.';
COMMENT ON COLUMN outbox.traffic.backlog IS 'The largest sampled number of jobs that waited.';
COMMENT ON COLUMN outbox.traffic.capped IS 'Whether backlog or dead is only a lower bound.';
COMMENT ON COLUMN outbox.traffic.dead IS 'The largest sampled number of dead letters.';
COMMENT ON COLUMN outbox.traffic.durations IS
    'The number of attempts in each bucket of the metric relay.attempt.duration.';

-- Returns how many seconds the oldest due job has been waiting, as a metric for autoscalers. Jobs that additional
-- replicas could not deliver are ignored: those whose destination is paused, is not served by any replica, or is
-- throttled by a circuit breaker or a fleet-wide limit. Jobs of endpoints are ignored too.
--
-- The recursive query is a loose index scan that reads only the first row of each range of job_due, so a backlog does
-- not slow it down.
CREATE FUNCTION outbox.longest_wait_s() RETURNS double precision
    LANGUAGE sql
    STABLE
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET jit = off
AS $$
    WITH RECURSIVE front AS (
        (SELECT j.destination, j.priority, j.attempts > 0 AS retries, j.run_at
           FROM outbox.job j
          WHERE j.status = 'pending'
          ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
          LIMIT 1)
         UNION ALL
        SELECT n.*
          FROM front f
         CROSS JOIN LATERAL (
               SELECT j.destination, j.priority, j.attempts > 0 AS retries, j.run_at
                 FROM outbox.job j
                WHERE j.status = 'pending'
                  AND (j.destination, j.priority, (j.attempts > 0))
                      > (CASE WHEN starts_with(f.destination, 'ep.') THEN outbox.after_endpoints(f.destination)
                              ELSE f.destination END,
                         CASE WHEN starts_with(f.destination, 'ep.') THEN -1 ELSE f.priority END::smallint, f.retries)
                ORDER BY j.destination, j.priority, (j.attempts > 0), j.run_at, j.id
                LIMIT 1
               ) n
    ),
    live AS MATERIALIZED (
        SELECT r.destinations, r.state FROM outbox.replica r WHERE r.seen_at > now() - interval '15 s'
    )
    SELECT coalesce(max(extract(epoch FROM now() - f.run_at)), 0)::double precision
      FROM front f
     WHERE f.run_at <= now()
       AND NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = f.destination AND d.paused_at IS NOT NULL)
       AND EXISTS (SELECT FROM live l WHERE f.destination = ANY (l.destinations))
       AND NOT EXISTS (SELECT FROM live l WHERE l.state -> f.destination ?| '{breaker,limited}')
$$;

COMMENT ON FUNCTION outbox.longest_wait_s IS
    'For how many seconds the oldest due job has been due that another replica could deliver; 0 if there is none.';

-- The latest visit to this database. A replica that lets an idle database sleep has no row in outbox.replica, and
-- instead connects periodically to check for work, which is called a visit. The database counts as served until two
-- visits have been missed.
CREATE TABLE outbox.visit (
    latest       boolean          NOT NULL DEFAULT true, -- constant primary key, which limits the table to one row
    seen_at      timestamptz      NOT NULL DEFAULT now(),
    seen_by      text             NOT NULL,
    version      text             NOT NULL,
    every_s      double precision NOT NULL,              -- the visiting replica's `database.visit_s`
    destinations text[]           NOT NULL,              -- the destinations that the replica serves
    endpoints    boolean          NOT NULL,              -- whether the replica serves endpoints
    findings     jsonb            NOT NULL DEFAULT '{}',
    CONSTRAINT visit_pkey PRIMARY KEY (latest),
    CONSTRAINT visit_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.visit IS 'When a replica that lets this database sleep last looked for its jobs.';
COMMENT ON COLUMN outbox.visit.findings IS
    'By replica, the findings about itself at its last visit, and until when they count, in seconds since the epoch.';


-- Multiple databases
--
-- The first replica that serves this database with others writes outbox.membership; see relay/runtime/multidb/joining.py.
-- If `scopes_keys` is true, requests append the database's name to the producers' idempotency keys.
CREATE TABLE outbox.membership (
    latest      boolean NOT NULL DEFAULT true, -- constant primary key, which limits the table to one row
    name        text    NOT NULL,              -- empty in an upgraded database that has not joined yet
    scopes_keys boolean NOT NULL,
    CONSTRAINT membership_pkey PRIMARY KEY (latest),
    CONSTRAINT membership_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.membership IS 'The name under which a relay with multiple databases serves this database.';

-- Records who set a destination's pause; see relay/operator/destinations/pause_rules.py. A row applies only while one
-- of its three start times equals `paused_at` in outbox.destination. Any other pause is the database's own.
CREATE TABLE outbox.shared_pause (
    destination   text        NOT NULL,
    paused_at     timestamptz NOT NULL, -- the start of a pause of all databases, or -infinity
    own_at        timestamptz,          -- the start of an operator's pause of this database
    automatic_at  timestamptz,          -- the start of a pause by a replica
    covered_why   text,                 -- a second pause that ends no later than the one in effect
    covered_until timestamptz,
    CONSTRAINT shared_pause_pkey PRIMARY KEY (destination)
);

COMMENT ON TABLE outbox.shared_pause IS 'The start of the latest pause that an operator applied to all databases.';
