-- Each Retry-After that still lasts, from the rows of all replicas, alive or not. A replica reads them before its first
-- claim, and afterwards with each heartbeat. Times are in seconds since the epoch.
--
-- A wait that began before an operator's resume is left out. A replica before 1.3.0 does not say when its wait began,
-- so that is left out until the replica has had the interval `alive` to learn of the resume.
--
-- locks   none.
-- index   destination_pkey; outbox.replica is scanned.
-- order   none; a destination may have several rows.
SELECT s.key AS destination, (s.value ->> 'until')::float8 AS until_epoch_s,
       (s.value ->> 'since')::float8 AS since_epoch_s, s.value ->> 'server' AS server,
       date_part('epoch', now()) AS now_epoch_s
  FROM outbox.replica r
 CROSS JOIN LATERAL jsonb_each(r.state) s
 WHERE s.value ->> 'breaker' = 'held' AND (s.value ->> 'until')::float8 > date_part('epoch', now())
   AND NOT EXISTS (SELECT
                     FROM outbox.destination d
                    WHERE d.name = s.key AND d.resumed_at <= clock_timestamp()
                      AND d.resumed_at > coalesce(to_timestamp((s.value ->> 'since')::float8),
                                                  r.seen_at - %(alive)s::interval))
