-- One rule says which finished jobs retention has to keep, and a backfill can be aborted.
--
-- why:          retention and settles follow the same rule; a backfill that nobody needs any more must leave nothing
-- locks:        ACCESS EXCLUSIVE on outbox.backfill, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

-- A replay sends jobs that were delivered since the start of its range, and a backfill copies jobs of any age.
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

ALTER TABLE outbox.backfill ADD COLUMN aborted_at timestamptz;

-- Removes at most `width` jobs of an aborted backfill, and returns their number. Deletes copies, since their originals
-- remain. Discards the jobs that were routed to the destination, and records that. Once no job is left, it removes the
-- destination and the backfill. Runs as its owner: a relay may not delete a destination.
--
-- The destination is paused, so no replica has claimed these jobs, and their lanes have no holder to lock.
CREATE FUNCTION outbox.undo_backfill(destination text, width integer, actor text, why text) RETURNS bigint
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    b outbox.backfill;
    removed bigint;
BEGIN
    SELECT k.* INTO b
      FROM outbox.backfill k
     WHERE k.destination = undo_backfill.destination AND k.aborted_at IS NOT NULL
       FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    WITH found AS MATERIALIZED (
        SELECT j.id
          FROM unnest('{0,1,2,3}'::smallint[]) AS level (priority)
         CROSS JOIN LATERAL (
               SELECT k.id
                 FROM outbox.job k
                WHERE k.status = 'pending' AND k.destination = b.destination AND k.priority = level.priority
                  AND (k.attempts > 0) = false
                  -- Jobs with lower ids are older than the backfill.
                  AND k.id >= b.next_id - b.copied
                LIMIT undo_backfill.width
               ) j
         LIMIT undo_backfill.width
    ),
    deleted AS (
        DELETE FROM outbox.job j WHERE j.id IN (SELECT f.id FROM found f WHERE f.id < b.next_id)
    ),
    discarded AS (
        UPDATE outbox.job j
           SET status = 'discarded', holds_lane = false, finished_at = now()
         WHERE j.id IN (SELECT f.id FROM found f WHERE f.id >= b.next_id)
        RETURNING j.id
    ),
    recorded AS (
        INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
        SELECT undo_backfill.actor, 'cancel', d.id, b.destination,
               jsonb_strip_nulls(jsonb_build_object('was', 'pending', 'why', undo_backfill.why))
          FROM discarded d
    )
    SELECT count(*) INTO removed FROM found;
    IF removed = 0 THEN
        DELETE FROM outbox.destination d WHERE d.name = b.destination;
        DELETE FROM outbox.backfill k WHERE k.destination = b.destination;
    END IF;
    RETURN removed;
END
$$;

REVOKE EXECUTE ON FUNCTION outbox.needed_since, outbox.undo_backfill FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.needed_since, outbox.undo_backfill TO outbox_relay;

COMMENT ON FUNCTION outbox.needed_since IS 'Jobs that finished since then are needed by a replay or a backfill, so retention keeps them.';
COMMENT ON FUNCTION outbox.undo_backfill IS 'Removes the next jobs of an aborted backfill, and in the end its destination.';
