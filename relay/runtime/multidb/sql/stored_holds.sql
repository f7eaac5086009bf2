-- Returns the unexpired Retry-After delays (holds) stored by all replicas, live or dead. A replica runs this before its
-- first claim, and afterwards gets the holds from each heartbeat. Times are in seconds since the epoch.
--
-- A hold is ignored if it began before an operator resumed the destination. Replicas older than 1.3.0 do not store when
-- a hold began. Their holds count only if they were written at least the interval `alive` after the resume, because the
-- replica has seen the resume by then.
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
