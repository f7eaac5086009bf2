-- What the live replicas publish about each destination that they send to: how many replicas these are, and the states
-- of those that have a problem there. `destinations` selects some; null selects all.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
-- order   name.
SELECT n.name, count(*)::integer AS replicas,
       coalesce(jsonb_agg(r.state -> n.name) FILTER (WHERE r.state ? n.name), '[]') AS states,
       extract(epoch FROM now())::float8 AS now_epoch_s
  FROM outbox.replica r
 CROSS JOIN LATERAL unnest(r.destinations) AS n (name)
 WHERE r.seen_at > now() - interval '15 s'
   AND (%(destinations)s::text[] IS NULL OR n.name = ANY (%(destinations)s::text[]))
 GROUP BY n.name
 ORDER BY n.name
