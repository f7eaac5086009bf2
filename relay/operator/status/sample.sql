-- Returns the latest stored sample of the metric gauges, with its age and its watermark (a saved index position that
-- lets scans skip dead tuples; see relay/engine/vacuum/watermarks.py). Returns no row if there is no sample yet, or if
-- the clock was set back after the sample was taken.
--
-- This must be a separate statement after sample_lock.sql, so that its snapshot includes what the previous owner of the
-- lock committed.
--
-- locks   none.
-- index   none: at most one row.
SELECT extract(epoch FROM now() - s.taken_at)::float8 AS age_s, s.gauges, s.mark
  FROM outbox.sample s
 WHERE s.taken_at <= clock_timestamp()
