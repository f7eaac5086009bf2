-- The shared final part of every scan statement. The including statement defines `batch`: the next `batch_size` rows of
-- its index, unfiltered, with the columns from batch_columns.sql and two more:
--
--   ordinal    a number that increases in the order of the scan
--   past_end   true if no later batch can contain a match
--
-- The result is always one row: the `ids` of the first `limit` matches, whether the scan `has_more` rows, and the
-- Position to continue from. The parameters come from `scan_parameters` in executor.py. Those named `after_*`, such as
-- `after_priority`, are the previous Position, not filters.
--
-- Scans select their index range with a row comparison, which only the intended index can serve. With an equality and
-- ORDER BY id instead, a planner that misjudges the row count would read all of job_pkey.
matches AS MATERIALIZED (
    SELECT j.id, j.ordinal
      FROM batch j
     WHERE (\ir job_filter.sql) IS TRUE
     ORDER BY j.ordinal
     LIMIT %(limit)s::integer + 1
),
page AS (
    SELECT m.* FROM matches m ORDER BY m.ordinal LIMIT %(limit)s::integer
),
summary AS MATERIALIZED (
    SELECT (SELECT count(*) FROM matches) > %(limit)s::integer AS has_more_matches,
           count(*) = %(batch_size)s::integer AND bool_or(b.past_end) IS NOT TRUE AS has_next_batch,
           (SELECT max(p.ordinal) FROM page p) AS last_returned, max(b.ordinal) AS last_scanned
      FROM batch b
)
SELECT ARRAY(SELECT p.id FROM page p ORDER BY p.ordinal) AS ids, s.has_more_matches OR s.has_next_batch AS has_more,
       j.id, coalesce(j.destination, '') AS destination, coalesce(j.entity_key, '') AS entity_key, j.priority,
       j.attempts > 0 AS retry, j.run_at::text AS run_at, j.run_at <= now() AS is_due, now()::text AS now
  FROM summary s
  LEFT JOIN batch j ON j.ordinal = CASE WHEN s.has_more_matches THEN s.last_returned ELSE s.last_scanned END
