-- Locks that producers cannot interfere with. Plain advisory locks are not enough, because any role can acquire any
-- advisory lock and hold it indefinitely.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.

CREATE TABLE outbox.mutex (
    -- 'destination' (total_locks.sql), 'tenant' (outbox.add_endpoint), 'capture' (capture.sql) or 'ids' (ids.sql)
    kind text NOT NULL,
    name text NOT NULL,
    CONSTRAINT mutex_pkey PRIMARY KEY (kind, name)
);

COMMENT ON TABLE outbox.mutex IS 'Rows that exist only to be locked.';

-- Tries to acquire a transaction-level advisory lock without waiting, and returns whether the caller may proceed.
-- Returns false if another replica holds the lock. If the lock is held by a prepared transaction, or by a session that
-- may not update jobs, returns true without acquiring it, so that unprivileged sessions cannot stall the relay.
CREATE FUNCTION outbox.try_lock(key bigint) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF pg_try_advisory_xact_lock(key) THEN
        RETURN true;
    END IF;
    -- A prepared transaction has no session, and is never a replica's.
    RETURN EXISTS (SELECT
                     FROM pg_locks l
                     LEFT JOIN pg_stat_activity a ON a.pid = l.pid
                    WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted
                      AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
                      AND ((l.classid::bigint << 32) | l.objid::bigint) = key
                      AND (l.pid IS NULL
                           OR NOT (has_table_privilege(a.usesysid, 'outbox.job', 'UPDATE')
                                   OR pg_has_role(a.usesysid, to_regrole('outbox_relay'), 'MEMBER'))));
END
$$;
