-- Replaces infinite timestamps in existing jobs, which 0011_times.sql rejects, and returns the ids of these jobs.
-- Schema version 9 accepted them, and operators used run_at = 'infinity' to suspend a job. The replacement, the year
-- 9999, has the same effect.
--
-- locks   the updated rows. The constraint from 0010_new_rows.sql prevents new infinite timestamps.
-- index   none: scans the whole table, as does the constraint validation that follows.
-- order   id.
WITH changed AS (
    UPDATE outbox.job j
       SET (run_at, scheduled_at, created_at, locked_until, finished_at) = (
           SELECT f.times[1], f.times[2], f.times[3], f.times[4], f.times[5]
             FROM (SELECT array_agg(CASE t.at WHEN 'infinity' THEN '9999-01-01 UTC' WHEN '-infinity' THEN 'epoch'
                                              ELSE t.at END ORDER BY t.place) AS times
                     FROM unnest(ARRAY[j.run_at, j.scheduled_at, j.created_at, j.locked_until, j.finished_at])
                          WITH ORDINALITY AS t (at, place)) f)
     WHERE NOT (isfinite(j.run_at) AND isfinite(j.scheduled_at) AND isfinite(j.created_at)
                AND isfinite(j.locked_until) AND isfinite(j.finished_at))
    RETURNING j.id
)
SELECT c.id AS job_with_an_infinite_time FROM changed c ORDER BY c.id
