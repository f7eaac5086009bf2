-- The latest sample of the gauges, its age and its mark (relay/engine/vacuum/watermarks.py). No row before the first, or if
-- the clock was set back since.
--
-- Runs after sample_lock.sql as a statement of its own, so that it sees what the previous owner of the lock committed.
--
-- locks   none.
-- index   none: at most one row.
SELECT extract(epoch FROM now() - s.taken_at)::float8 AS age_s, s.gauges, s.mark
  FROM outbox.sample s
 WHERE s.taken_at <= clock_timestamp()
