-- The last visit of a replica, unless the visits have stopped: one may fail, and the next may be 30 s late.
-- last_heartbeats.sql has the same limit. A visit that is as far in the future is from before the clock was set back.
--
-- `breakers` are those of visit_breakers.sql, unless an operator has ended the wait since. `others` are the
-- visitors with other destinations whose visits have not stopped either (visit.sql).
--
-- locks   none.
-- index   visit_pkey: at most one row; destination_pkey.
SELECT v.seen_at, greatest(0, extract(epoch FROM now() - v.seen_at))::float8 AS seen_age_s, v.seen_by, v.version,
       v.every_s, v.destinations, v.endpoints, extract(epoch FROM now())::float8 AS now_epoch_s,
       (SELECT coalesce(jsonb_object_agg(b.key, b.value), '{}')
          FROM jsonb_each(v.findings #> '{(breakers),destinations}') b
         WHERE NOT EXISTS (SELECT FROM outbox.destination d WHERE d.name = b.key AND d.resumed_at > v.seen_at)) AS breakers,
       (SELECT coalesce(jsonb_agg(f.value), '[]')
          FROM jsonb_each(v.findings) f
         WHERE (f.value ->> 'until')::float8 - extract(epoch FROM now())
               BETWEEN 0 AND 2 * (2 * (f.value ->> 'every_s')::float8 + 30)) AS others
  FROM outbox.visit v
 WHERE abs(extract(epoch FROM now() - v.seen_at)) < 2 * v.every_s + 30
