-- Returns the latest visit, which is a replica's brief periodic connection to a sleeping database. Returns no row if
-- the visit is older than two intervals plus 30 s, which allows for one failed visit and one late visit.
-- last_heartbeats.sql uses the same limit. A visit that far in the future is also ignored, because it was recorded
-- before the clock was set back.
--
-- `breakers` contains the circuit breaker states saved by visit_breakers.sql, except for destinations that an operator
-- has resumed since. `others` lists other replicas that still visit the database, but have a different set of
-- destinations; see visit.sql.
--
-- locks   none.
-- index   visit_pkey: at most one row; destination_pkey.
SELECT v.seen_at, greatest(0, extract(epoch FROM now() - v.seen_at))::float8 AS seen_age_s, v.seen_by, v.version,
       v.every_s, v.destinations, v.endpoints, extract(epoch FROM now())::float8 AS now_epoch_s,
       (SELECT coalesce(jsonb_object_agg(b.key, b.value), '{}')
          FROM jsonb_each(v.findings #> '{(breakers),destinations}') b
         WHERE NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = b.key AND d.resumed_at > v.seen_at))
       AS breakers,
       (SELECT coalesce(jsonb_agg(f.value), '[]')
          FROM jsonb_each(v.findings) f
         WHERE (f.value ->> 'until')::float8 - extract(epoch FROM now())
               BETWEEN 0 AND 2 * (2 * (f.value ->> 'every_s')::float8 + 30)) AS others
  FROM outbox.visit v
 WHERE abs(extract(epoch FROM now() - v.seen_at)) < 2 * v.every_s + 30
