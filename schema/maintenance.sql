-- Database objects that support upgrades and retention.
--
-- This file documents the current schema and is never applied. `relay migrate` applies the files in migrations/.


-- Upgrades

-- One row per applied file in migrations/. `relay migrate` creates this table before it applies the first migration.
CREATE TABLE outbox.migration (
    version              integer     NOT NULL,
    name                 text        NOT NULL,
    checksum             text        NOT NULL, -- SHA-256 of the file, which reveals an edited migration
    old_replicas_may_run boolean     NOT NULL, -- whether replicas that predate this migration may keep running
    applied_at           timestamptz NOT NULL DEFAULT now(),
    CONSTRAINT migration_pkey PRIMARY KEY (version)
);


-- Retention

-- Returns the earliest `finished_at` from which finished jobs must be kept, or 'infinity' if none are needed. A running
-- replay needs the jobs delivered since the start of its time range, and a running backfill needs jobs of any age. If
-- `retention.done_s` is 0, settles also call this function before they delete a delivered job.
CREATE FUNCTION outbox.needed_since() RETURNS timestamptz
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM outbox.backfill b WHERE b.ended_at IS NULL AND b.aborted_at IS NULL) THEN
        RETURN '-infinity';
    END IF;
    RETURN coalesce((SELECT min(r.since) FROM outbox.replay r WHERE r.ended_at IS NULL), 'infinity');
END
$$;

COMMENT ON FUNCTION outbox.needed_since IS
    'Jobs that finished since then are needed by a replay or a backfill, so retention keeps them.';

-- The complete history of endpoints starts after `finished_at`. The oldest surviving job does not show that, because a
-- resend restarts a job's retention. The table is empty until retention deletes such a job; see prune_jobs.sql.
CREATE TABLE outbox.pruned_history (
    latest              boolean     NOT NULL DEFAULT true, -- constant primary key, which limits the table to one row
    finished_at         timestamptz NOT NULL,              -- the latest delivery among the deleted jobs
    endpoint_created_at timestamptz NOT NULL,              -- endpoints that were created later have lost no job
    CONSTRAINT pruned_history_pkey PRIMARY KEY (latest),
    CONSTRAINT pruned_history_is_one_row CHECK (latest)
);

COMMENT ON TABLE outbox.pruned_history IS 'How far retention has deleted the delivered jobs of endpoints.';

-- Shows whether an old job's entity can have had a newer job that no longer exists; see record_pruned.sql. The row `*`
-- applies to every destination, and covers the jobs that settles delete if `retention.done_s` is 0.
CREATE TABLE outbox.pruned_delivery (
    destination text        NOT NULL,
    finished_at timestamptz NOT NULL,
    CONSTRAINT pruned_delivery_pkey PRIMARY KEY (destination)
);

COMMENT ON TABLE outbox.pruned_delivery IS
    'For each destination, the latest delivery among the jobs with an entity key that retention has deleted.';

-- Returns the time after which all of a destination's deliveries with an entity key are retained, or '-infinity'.
CREATE FUNCTION outbox.pruned_until(destination text) RETURNS timestamptz
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET jit = off
AS $$
BEGIN
    RETURN (SELECT coalesce(max(p.finished_at), '-infinity')
              FROM outbox.pruned_delivery p
             WHERE p.destination = ANY (ARRAY[pruned_until.destination, '*']));
END
$$;

-- A service is a group of replicas with the same destinations, which all serve endpoints or all do not. `service` is a
-- hash of those two columns. Replicas maintain the rows; see relay/maintenance/service_retention.py.
CREATE TABLE outbox.service_retention (
    service      bytea       NOT NULL,
    destinations text[]      NOT NULL,
    endpoints    boolean     NOT NULL,
    done_s       float8      NOT NULL,
    attempt_s    float8      NOT NULL,
    recorded_at  timestamptz NOT NULL,
    since        timestamptz NOT NULL, -- when the service first recorded this or an earlier configuration
    CONSTRAINT service_retention_pkey PRIMARY KEY (service)
);

COMMENT ON TABLE outbox.service_retention IS 'How long each service that shares this database keeps its history.';
