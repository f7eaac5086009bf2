-- The result columns that describe the late jobs `j`: the first `limit` of their `ids`, and `first_overtaken`, the
-- lowest id whose entity may have later jobs that were delivered before `since`. No index finds those later jobs, so
-- endpoint_delivered_scan.sql has to start at that id. This file is a fragment.
coalesce((array_agg(j.id ORDER BY j.id))[:%(limit)s::integer], '{}') AS ids,
min(j.id) FILTER (WHERE (\ir overtaken_since.sql) < %(since)s::timestamptz
                    AND (j.finished_at IS NULL
                         OR NOT EXISTS (SELECT
                                          FROM outbox.delivery d
                                         WHERE d.job_id = j.id AND d.delivered_at < %(since)s::timestamptz)))
    AS first_overtaken
