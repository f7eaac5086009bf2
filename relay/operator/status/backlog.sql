-- Returns the latest stored full count of the backlog, and its age. Returns no row if none has been stored yet.
--
-- The age uses statement_timestamp() instead of now(), because the count may have started after the reader's
-- transaction did. A negative age would be mistaken for a clock that was set back, and would trigger a second count.
--
-- locks   none.
-- index   none: at most one row.
SELECT b.counted_at, extract(epoch FROM statement_timestamp() - b.counted_at)::float8 AS age_s, b.took_s, b.complete,
       b.counts, b.earlier
  FROM outbox.backlog b
