-- For each fault window, finds the positions of the jobs that were running on the affected replicas during the window.
-- `locked_by` starts with the replica's name.
WITH span AS (
    SELECT h.position, h.status, h.locked_by, h.at,
           lead(h.at, 1, 'infinity') OVER (PARTITION BY h.job_id ORDER BY h.at) AS until
      FROM chaos.history h
)
SELECT b.number, s.position
  FROM unnest(%s::text[], %s::timestamptz[], %s::timestamptz[]) WITH ORDINALITY AS b (replicas, began, ended, number)
  JOIN span s ON s.status = 'running' AND s.locked_by LIKE b.replicas || '-%%' AND s.at <= b.ended AND s.until > b.began
