-- Returns the events that started or ended a pause of the given destinations or endpoints. Only the newest `cap` audit
-- log entries per destination are examined, including entries for its jobs. Disabling an endpoint counts as a pause.
-- The separate entry that `relay resume --now` writes does not end a pause, and is ignored.
--
-- An ongoing pause is also read from outbox.destination and returned with `is_current`, so it is found even if its
-- audit log entry is beyond the cap.
--
-- locks   none.
-- index   operation_destination, backwards (the row comparison keeps the planner from using operation_pkey);
--         destination_pkey.
-- order   time.
SELECT n.name AS destination, o.at, o.detail ->> 'why' AS why, false AS is_current,
       o.verb IN ('pause', 'endpoint disable') OR (o.detail ->> 'state' <> 'active') IS TRUE AS begins
  FROM unnest(%(destinations)s::text[]) AS n (name)
 CROSS JOIN LATERAL (
       SELECT p.at, p.verb, p.detail
         FROM outbox.operation p
        WHERE (p.destination, p.id) <= (n.name, 9223372036854775807) AND p.destination >= n.name
        ORDER BY p.destination DESC, p.id DESC
        LIMIT %(cap)s) o
 WHERE o.verb IN ('pause', 'endpoint disable', 'endpoint enable')
    OR (o.verb = 'resume' AND o.detail -> 'now' IS NULL)
    OR (o.verb = 'endpoint change' AND o.detail -> 'state' IS NOT NULL)
 UNION ALL
SELECT d.name, d.paused_at, d.paused_why, true, true
  FROM outbox.destination d
 WHERE d.name = ANY (%(destinations)s::text[]) AND d.paused_at IS NOT NULL
 ORDER BY at, is_current
