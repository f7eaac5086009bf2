-- The latest count of the backlog, and its age. No row before the first.
--
-- locks   none.
-- index   none: at most one row.
SELECT b.counted_at, extract(epoch FROM now() - b.counted_at)::float8 AS age_s, b.took_s, b.complete, b.counts, b.earlier
  FROM outbox.backlog b
