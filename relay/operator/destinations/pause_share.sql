-- Records the `scope` of a destination's current pause, and the pause that it covers; see pause_rules.py.
--
-- locks   the row of outbox.shared_pause, after destination_lock.sql.
-- index   destination_pkey; shared_pause_pkey.
INSERT INTO outbox.shared_pause (destination, paused_at, own_at, automatic_at, covered_why, covered_until)
SELECT d.name, CASE %(scope)s::text WHEN 'shared' THEN d.paused_at ELSE '-infinity' END,
       CASE %(scope)s::text WHEN 'own' THEN d.paused_at END, CASE %(scope)s::text WHEN 'automatic' THEN d.paused_at END,
       %(covered_why)s::text, %(covered_until)s::timestamptz
  FROM outbox.destination d
 WHERE d.name = %(name)s AND d.paused_at IS NOT NULL
    ON CONFLICT (destination) DO UPDATE
       SET paused_at = excluded.paused_at, own_at = excluded.own_at, automatic_at = excluded.automatic_at,
           covered_why = excluded.covered_why, covered_until = excluded.covered_until
