-- Locks destinations that have a limit for the whole fleet, so that only one replica at a time claims for each. Returns
-- those that no other replica is claiming for.
--
-- A statement of its own: the next one needs a snapshot that is newer than the lock, and then sees all that the
-- previous owner of the lock has started.
--
-- locks   each destination's row of outbox.mutex, SKIP LOCKED. Only the first claims ever wait, for the one that
--         inserts the row. Compatibility: replicas before schema 45 take an advisory lock instead, so this takes that
--         too.
-- index   mutex_pkey.
-- order   new rows by name, so that two claims cannot deadlock.
-- commit  does not wait for the disk because of these locks; claim.sql decides.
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
),
locked AS MATERIALIZED (
    SELECT i.name FROM inserted i
     UNION ALL
    SELECT l.name
      FROM named n
     CROSS JOIN LATERAL (
           SELECT m.name FROM outbox.mutex m WHERE m.kind = 'destination' AND m.name = n.name FOR UPDATE SKIP LOCKED
           ) l
)
SELECT l.name FROM locked l WHERE outbox.try_lock(hashtextextended(l.name, 7236828794))
