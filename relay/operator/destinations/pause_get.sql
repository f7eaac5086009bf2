-- Returns a destination's pause, the pause that it covers, and the current time. `why` is null if the destination is not
-- paused. During a backfill, this is the operator's pause that takes effect afterward. See pause_rules.py for `scope`.
--
-- locks   none.
-- index   destination_pkey; backfill_pkey; shared_pause_pkey.
SELECT CASE WHEN b.destination IS NULL THEN d.paused_why ELSE b.pause_why END AS why,
       CASE WHEN b.destination IS NULL THEN d.paused_until ELSE b.pause_until END AS until,
       CASE d.paused_at WHEN s.paused_at THEN 'shared' WHEN s.automatic_at THEN 'automatic' ELSE 'own' END AS scope,
       s.covered_why, s.covered_until, now() AS now, b.destination IS NOT NULL AS is_backfilling
  FROM (SELECT) one
  LEFT JOIN outbox.destination d ON d.name = %(name)s
  LEFT JOIN outbox.backfill b ON b.destination = %(name)s AND b.ended_at IS NULL
  LEFT JOIN outbox.shared_pause s ON s.destination = d.name AND d.paused_at IN (s.paused_at, s.own_at, s.automatic_at)
