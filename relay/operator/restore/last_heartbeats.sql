-- Returns each replica's last heartbeat, plus the last periodic check (visit) of a sleeping database. `alive_s` is the
-- number of seconds until that replica would no longer count as alive. The timeout for a visit matches last_visit.sql.
--
-- locks   none.
-- index   replica_pkey: one row for each replica; visit_pkey: at most one row.
-- order   name.
SELECT r.name, r.seen_at, extract(epoch FROM least(r.seen_at, now()) + %(alive)s::interval - now())::float8
       AS alive_s
  FROM outbox.replica r
 UNION ALL
SELECT v.seen_by, v.seen_at, (2 * v.every_s + 30 - greatest(0, extract(epoch FROM now() - v.seen_at)))::float8
  FROM outbox.visit v
 ORDER BY name
