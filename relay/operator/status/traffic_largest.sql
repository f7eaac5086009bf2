-- Returns the backlog in each of the last `steps` minutes or hours, for the `limit` destinations with the highest peak
-- backlog.
--
-- locks   none.
-- index   traffic_pkey, one range. A bitmap scan (enabled by backlog_settings.sql) reads each page only once,
--         regardless of the physical row order.
-- order   the highest peak first; within a destination, none.
WITH waiting AS MATERIALIZED (
    SELECT t.destination, t.at, t.backlog
      FROM outbox.traffic t
     WHERE t.step = %(step)s::text AND t.backlog > 0
       AND t.at >= date_trunc(%(step)s, now(), 'UTC') - (%(steps)s - 1) * ('1 ' || %(step)s)::interval
),
largest AS MATERIALIZED (
    SELECT ARRAY(SELECT w.destination
                   FROM waiting w
                  GROUP BY w.destination
                  ORDER BY max(w.backlog) DESC, w.destination
                  LIMIT %(limit)s) AS names
)
SELECT w.destination, w.at, w.backlog
  FROM waiting w, largest l
 WHERE w.destination = ANY (l.names)
 ORDER BY array_position(l.names, w.destination)
