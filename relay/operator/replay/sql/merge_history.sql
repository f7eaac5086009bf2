-- Since when jobs can have been routed to a destination, and whether the source of its merge was backfilled since then.
--
-- Each `relay sync` with a new generation moves registered_at, so the audit log has the first registration. An aborted
-- backfill removed the destination, unless it was a merge. A row that only a pause has added has no topics.
--
-- locks   none.
-- index   destination_pkey; operation_destination; backfill_pkey.
WITH removed AS (
    -- Without FILTER, a planner would walk operation_pkey from its end, through the operations of all destinations.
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
