-- A fragment of the statements that delete finished jobs, which follows their CTE `deleted`.
--
-- Records the latest deleted delivery to an endpoint, so that a resend can warn about a range that starts earlier. If
-- `age_s` is 0, settles delete the delivered jobs, so this statement records a time on their behalf: `ahead_s` from
-- now, which covers their deletions until the next batch. `ahead_s` is null if the batch does not cover endpoints.
pruned AS (
    SELECT max(d.finished_at) AS finished_at,
           (SELECT e.created_at FROM outbox.endpoint e WHERE e.name = d.destination) AS endpoint_created_at
      FROM deleted d
     WHERE d.status = 'done' AND starts_with(d.destination, 'ep.')
     GROUP BY d.destination
     UNION ALL
    SELECT t.at, t.at
      FROM (SELECT now() + %(ahead_s)s::float8 * interval '1 s') AS t (at)
     WHERE %(age_s)s::float8 = 0 AND t.at IS NOT NULL AND EXISTS (SELECT FROM outbox.endpoint_setting)
),
recorded AS (
    INSERT INTO outbox.pruned_history AS h (finished_at, endpoint_created_at)
    SELECT max(p.finished_at), max(p.endpoint_created_at) FROM pruned p HAVING count(p.endpoint_created_at) > 0
        ON CONFLICT (latest) DO UPDATE
           SET finished_at = greatest(h.finished_at, excluded.finished_at),
               endpoint_created_at = greatest(h.endpoint_created_at, excluded.endpoint_created_at)
)
