-- The last visit of a replica, unless the visits have stopped: one may fail, and the next may be 30 s late.
-- last_beats.sql has the same limit. visit_breakers.sql writes `breakers`.
--
-- locks   none.
-- index   visit_pkey: at most one row.
SELECT v.seen_at, greatest(0, extract(epoch FROM now() - v.seen_at))::float8 AS seen_age_s, v.seen_by, v.version,
       v.every_s, v.destinations, v.endpoints, extract(epoch FROM now())::float8 AS now_epoch_s,
       coalesce(v.findings #> '{(breakers),destinations}', '{}') AS breakers
  FROM outbox.visit v
 WHERE extract(epoch FROM now() - v.seen_at) < 2 * v.every_s + 30
