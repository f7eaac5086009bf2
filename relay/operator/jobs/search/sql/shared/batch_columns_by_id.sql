-- The select list of a scan by id, in ascending or `descending` order.
--
-- `past_end` stops a descending scan once it is past `since`. `created_at` cannot decide that, because a long
-- transaction may get its id much later. But if another transaction finished this job before `since`, all lower ids
-- were assigned earlier. The 1-minute margin allows for the duration of that transaction.
\ir batch_columns.sql,
CASE WHEN %(descending)s::boolean THEN -j.id ELSE j.id END AS ordinal,
%(descending)s::boolean AND j.finished_at > j.created_at
    AND j.finished_at < %(since)s::timestamptz - interval '1 min' AS past_end
