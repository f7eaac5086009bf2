-- The start of the UPDATE that writes the outcome `r` to the job `j`. This file is a fragment.
--
-- A delivered job reuses two columns: `locked_by` stores the response status, and `run_at` stores the attempt's start
-- time, so `at` is in the past. Both columns are written to the WAL anyway, whereas updating a column located after
-- the payload would log the payload again. A null `at` leaves `run_at` unchanged.
--
-- If `failure_kind` is set, `at` is the time of the planned attempt, the next retry that counts toward
-- `max_attempts`. An uncounted attempt (`charged` is false) never makes that time earlier. The job becomes due at the
-- planned time, or after `early_in_s` for an earlier, uncounted retry.
UPDATE outbox.job j
   SET status = r.status,
       run_at = CASE WHEN r.status = 'dead' THEN j.run_at
                     WHEN r.failure_kind IS NULL THEN coalesce(r.at, j.run_at)
                     ELSE least(greatest(r.at, CASE WHEN NOT r.charged THEN j.planned_at END),
                                now() + r.early_in_s * interval '1 s') END,
       planned_at = CASE WHEN r.failure_kind IS NULL
                         THEN CASE WHEN r.status = 'pending' AND j.run_at <= j.planned_at
                                   THEN greatest(r.at, j.planned_at) ELSE j.planned_at END
                         ELSE greatest(r.at, CASE WHEN NOT r.charged THEN j.planned_at END) END,
       failure_since = CASE WHEN r.failure_begins THEN now() ELSE j.failure_since END,
       failure_kind = coalesce(r.failure_kind, j.failure_kind),
       not_before = coalesce(now() + r.not_before_s * interval '1 s', j.not_before),
       finished_at = CASE r.status WHEN 'pending' THEN NULL ELSE now() END,
       holds_lane = r.holds_lane,
       attempts = j.attempts - (NOT r.charged)::integer,
       locked_by = r.answer,
       locked_until = NULL
