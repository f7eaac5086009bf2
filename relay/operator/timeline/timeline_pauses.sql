-- The beginnings and ends of the pauses of some destinations or endpoints, among the newest `cap` operations on each and
-- on its jobs. A disabled endpoint counts as paused. `relay resume --now` has an entry of its own, which ends no pause.
--
-- A pause that lasts also comes from the destination's row, as `is_current`, however many operations have followed it.
--
-- locks   none.
-- index   operation_destination, backwards; the comparison of rows keeps a planner from operation_pkey. destination_pkey.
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
