-- Returns the destination health that live replicas publish. Each row has the number of `replicas` that serve the
-- destination, and the `states` of the replicas that report a problem with it. `destinations` filters by name; null
-- selects all.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
-- order   name.
SELECT n.name, count(*) FILTER (WHERE n.state IS NULL)::integer AS replicas,
       coalesce(jsonb_agg(n.state) FILTER (WHERE n.state IS NOT NULL), '[]') AS states,
       extract(epoch FROM now())::float8 AS now_epoch_s
  FROM outbox.replica r
 CROSS JOIN LATERAL (
       -- Expand `state` once. Looking up each name separately would decompress the whole JSONB value every time.
       SELECT d.name, NULL::jsonb AS state FROM unnest(r.destinations) AS d (name)
        UNION ALL
       SELECT s.key, s.value FROM jsonb_each(r.state) s
       ) n
 WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
   AND (%(destinations)s::text[] IS NULL OR n.name = ANY (%(destinations)s::text[]))
 GROUP BY n.name
HAVING bool_or(n.state IS NULL)
 ORDER BY n.name
