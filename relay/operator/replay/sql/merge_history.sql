-- Returns the earliest time at which jobs could have been routed to a destination, and whether `source` was itself
-- backfilled after that time.
--
-- A destination without topics may have been created by a pause, so its `registered_at` is ignored.
--
-- locks   none.
-- index   destination_pkey; registration_pkey; backfill_pkey.
WITH routed AS (
    SELECT least(now(),
                 (SELECT d.registered_at FROM outbox.destination d WHERE d.name = %(destination)s AND d.topics <> '{}'),
                 (SELECT g.registered_at FROM outbox.registration g WHERE g.destination = %(destination)s)) AS since
)
SELECT r.since, EXISTS (SELECT FROM outbox.backfill b WHERE b.destination = %(source)s AND b.ended_at > r.since)
  FROM routed r
