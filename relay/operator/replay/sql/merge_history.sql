-- Returns the earliest time at which jobs could have been routed to a destination, and whether `source` was itself
-- backfilled after that time.
--
-- Each `relay sync` with a new generation updates registered_at, so the first registration is read from the audit log.
-- Entries before an aborted backfill are ignored, because the abort removed the destination (unless that backfill was a
-- merge). A row without topics is ignored too, because it was created by a pause and not by a registration.
--
-- locks   none.
-- index   destination_pkey; operation_destination; backfill_pkey.
WITH removed AS (
    -- Without FILTER, the planner would scan operation_pkey backward through the entries of all destinations.
    SELECT coalesce(max(o.id) FILTER (WHERE o.verb = 'backfill abort' AND NOT o.detail ? 'merge'), 0) AS id
      FROM outbox.operation o
     WHERE o.destination = %(destination)s
),
routed AS (
    SELECT least(now(),
                 (SELECT d.registered_at FROM outbox.destination d WHERE d.name = %(destination)s AND d.topics <> '{}'),
                 (SELECT min(o.at)
                    FROM outbox.operation o
                   WHERE o.destination = %(destination)s AND o.verb IN ('register', 'backfill')
                     AND (o.id > r.id) IS TRUE)) AS since
      FROM removed r
)
SELECT r.since, EXISTS (SELECT FROM outbox.backfill b WHERE b.destination = %(source)s AND b.ended_at > r.since)
  FROM routed r
