-- Returns the current pauses that an operator applied to all databases, even if this database's own pause covers
-- them. During a backfill, the operator's pause is stored in the backfill's row.
--
-- locks   none.
-- index   destination_pkey; backfill_pkey. outbox.shared_pause is scanned.
SELECT d.name, p.why, p.until
  FROM outbox.shared_pause s
  JOIN outbox.destination d ON d.name = s.destination AND d.paused_at IN (s.paused_at, s.own_at)
  LEFT JOIN outbox.backfill b ON b.destination = d.name AND b.ended_at IS NULL
 CROSS JOIN LATERAL (
       SELECT CASE WHEN d.paused_at <> s.paused_at THEN s.covered_why
                   WHEN b.destination IS NULL THEN d.paused_why ELSE b.pause_why END AS why,
              CASE WHEN d.paused_at <> s.paused_at THEN s.covered_until
                   WHEN b.destination IS NULL THEN d.paused_until ELSE b.pause_until END AS until
       ) p
 WHERE p.why IS NOT NULL AND (p.until <= now()) IS NOT TRUE
