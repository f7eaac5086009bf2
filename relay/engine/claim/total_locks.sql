-- Locks destinations that have a `max_in_flight_total`, so that only one replica at a time claims for each destination.
-- Returns the destinations that it locked, and skips those locked by another replica.
--
-- This must be a separate statement. total_left.sql needs a snapshot taken after the lock, so that it counts every job
-- started by the lock's previous owner.
--
-- locks   Each destination's row in outbox.mutex, SKIP LOCKED. A claim waits only while another claim is inserting that
--         row for the first time.
-- index   mutex_pkey.
-- order   New rows are inserted in name order, so that two claims cannot deadlock.
-- commit  Asynchronous, unless claim.sql starts a job later in the transaction.
WITH named AS MATERIALIZED (
    SELECT d.name, set_config('synchronous_commit', 'off', true) FROM unnest(%(names)s::text[]) AS d (name)
),
inserted AS (
    INSERT INTO outbox.mutex (kind, name)
    SELECT 'destination', n.name
      FROM named n
     WHERE NOT EXISTS (SELECT FROM outbox.mutex m WHERE m.kind = 'destination' AND m.name = n.name)
     ORDER BY n.name
        ON CONFLICT DO NOTHING
    RETURNING name
)
SELECT i.name FROM inserted i
 UNION ALL
SELECT l.name
  FROM named n
 CROSS JOIN LATERAL (
       SELECT m.name FROM outbox.mutex m WHERE m.kind = 'destination' AND m.name = n.name FOR UPDATE SKIP LOCKED
       ) l
