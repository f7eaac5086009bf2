-- Locks destinations that have a limit for the whole fleet, so that only one replica at a time claims for each. Returns
-- those that no other replica is claiming for; nobody waits.
--
-- A statement of its own: the next one needs a snapshot that is newer than the lock, and then sees all that the previous
-- owner of the lock has started.
--
-- locks   an advisory lock of the transaction for each destination, which works through a pooler.
-- index   none.
SELECT d.name
  FROM unnest(%(names)s::text[]) AS d (name)
 WHERE pg_try_advisory_xact_lock(hashtextextended(d.name, 7236828794))
