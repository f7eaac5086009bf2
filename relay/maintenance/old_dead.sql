-- Selects up to `limit` dead letters that are past their retention. `entity_key` is null unless the job blocks its
-- lane. Selects nothing during a backfill, which may copy dead letters.
--
-- Skips dead letters that belong to another deployment: those of a registered, unretired destination that is not in
-- `configured`, and those of endpoints unless `endpoints` is true.
--
-- The statement reads at most `scanned` dead letters after the time `after`, plus any that tie with the last one. If it
-- reads that many without reaching `limit`, it adds a row whose `continue_after` is the next value for `after`. The
-- CTEs are evaluated lazily, so the scan stops as soon as it reaches `limit`.
--
-- locks   none; prune_dead.sql checks again.
-- index   job_died. outbox.destination is scanned once.
-- order   oldest first.
WITH scanned AS MATERIALIZED (
    SELECT j.id, j.destination, CASE WHEN j.holds_lane THEN j.entity_key END AS entity_key, j.finished_at
      FROM outbox.job j
     CROSS JOIN \ir prefer_index_order.sql
     WHERE j.status = 'dead' AND j.finished_at > coalesce(%(after)s::timestamptz, '-infinity')
       AND j.finished_at < now() - %(age_s)s::float8 * interval '1 s'
       AND outbox.needed_since() > '-infinity'
     ORDER BY j.finished_at
     FETCH FIRST (%(scanned)s::bigint) ROWS WITH TIES
),
selected AS MATERIALIZED (
    SELECT s.id, s.destination, s.entity_key
      FROM scanned s
     WHERE CASE WHEN starts_with(s.destination, 'ep.') THEN %(endpoints)s::boolean
                ELSE s.destination NOT IN (SELECT d.name
                                             FROM outbox.destination d
                                            WHERE d.retired_at IS NULL AND d.name <> ALL (%(configured)s::text[])) END
     LIMIT %(limit)s
)
SELECT s.id, s.destination, s.entity_key, NULL::timestamptz AS continue_after FROM selected s
 UNION ALL
SELECT NULL, NULL, NULL, (SELECT max(s.finished_at) FROM scanned s)
 WHERE CASE WHEN (SELECT count(*) FROM selected) < %(limit)s
            THEN (SELECT count(*) FROM scanned) >= %(scanned)s::bigint END
