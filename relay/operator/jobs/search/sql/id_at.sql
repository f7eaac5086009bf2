-- Finds the first job id inserted after the time `at`, by binary search with one index lookup per iteration.
--
-- The result is approximate: jobs from long transactions can be on the wrong side of it, and can mislead the binary
-- search. A scan may therefore start at this id, but must still cover both sides.
--
-- locks   none.
-- index   job_pkey.
WITH RECURSIVE search AS (
    SELECT 0::bigint AS low, coalesce((SELECT j.id FROM outbox.job j ORDER BY j.id DESC LIMIT 1), 0) + 1 AS high
     UNION ALL
    SELECT CASE WHEN p.earlier THEN p.id + 1 ELSE s.low END, CASE WHEN p.earlier THEN s.high ELSE m.id END
      FROM search s
     CROSS JOIN LATERAL (SELECT (s.low + s.high) / 2 AS id) m
      LEFT JOIN LATERAL (
           SELECT j.id, j.created_at <= %(at)s::timestamptz AS earlier
             FROM outbox.job j
            WHERE j.id >= m.id
            ORDER BY j.id
            LIMIT 1
           ) p ON true
     WHERE s.low < s.high
)
SELECT s.low FROM search s WHERE s.low >= s.high
