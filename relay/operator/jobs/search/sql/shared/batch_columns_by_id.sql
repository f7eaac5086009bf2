-- The select list of a scan by id, in ascending or `descending` order.
--
-- `past_end` stops a descending scan once all remaining jobs are older than `since`. `created_at` cannot show that: it
-- is the start of the producer's transaction, which may insert the job much later. `finished_at` is used instead. If a
-- later transaction finished this job before `since`, all lower ids were also assigned before `since`. The 1-minute
-- margin allows for the duration of that later transaction.
\ir batch_columns.sql,
CASE WHEN %(descending)s::boolean THEN -j.id ELSE j.id END AS ordinal,
%(descending)s::boolean AND j.finished_at > j.created_at
    AND j.finished_at < %(since)s::timestamptz - interval '1 min' AS past_end
