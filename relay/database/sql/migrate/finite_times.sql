-- Replaces the infinite times of stored jobs, which 0011_times.sql refuses, and returns the ids of these jobs. Schema 9
-- accepted them, and operators parked jobs with run_at = 'infinity'. In the year 9999 such a job stays parked.
--
-- locks   the rows that it changes. The constraint of 0010_new_rows.sql keeps further ones from being written.
-- index   none: reads the whole table, as the validation after it does.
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
