-- The `since` column that overtaken.sql needs for job `j`. It is the job's creation time, because the row does not show
-- when the job was unrouted or dead. A job from before migration 80 (`routed` is null) always counts as overtaken,
-- because newer jobs may have been deleted or erased without a record, or may have lower ids.
CASE WHEN j.routed IS NULL THEN '-infinity' ELSE j.created_at END AS since
