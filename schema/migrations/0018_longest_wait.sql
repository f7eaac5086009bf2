-- How long jobs wait for a replica, for autoscalers.
--
-- why:          the CPU time of the replicas does not show a backlog, and a count of due jobs includes those that more
--               replicas could not deliver either
-- locks:        none that anybody can wait for: the function is new
-- old replicas: may run
-- transaction:  one

-- The first due row of each destination, priority and kind is found as in relay/database/sql/first_due.sql, at one index
-- step for each.
CREATE FUNCTION outbox.longest_wait_s() RETURNS double precision
    LANGUAGE sql
    STABLE
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off
    SET enable_bitmapscan = off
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
                  AND (j.destination, j.priority, (j.attempts > 0)) > (f.destination, f.priority, f.retries)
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

REVOKE EXECUTE ON FUNCTION outbox.longest_wait_s FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.longest_wait_s TO outbox_relay, outbox_reader;

COMMENT ON FUNCTION outbox.longest_wait_s IS 'For how many seconds the oldest due job has been due that another replica could deliver; 0 if there is none.';
COMMENT ON COLUMN outbox.replica.state IS 'By destination, what is not normal there: the state of its circuit breaker with its end, whether a limit for all replicas is reached, and the last error. Times are in seconds since the epoch.';
