-- Returns the server's connection counts: the maximum, the number allowed for ordinary users, the number in use, and
-- the number that belong to this replica (whose application_name starts with `name`). Any user may read these columns
-- for every session. The underlying function is called because the pg_stat_activity view takes longer to plan.
--
-- locks   none.
SELECT current_setting('max_connections')::integer AS max_connections,
       current_setting('max_connections')::integer - current_setting('superuser_reserved_connections')::integer
           - coalesce(current_setting('reserved_connections', true)::integer, 0) AS allowed,
       count(*) AS used,
       count(*) FILTER (WHERE starts_with(a.application_name, %(name)s)) AS own
  FROM pg_catalog.pg_stat_get_activity(NULL) a
 WHERE a.datid IS NOT NULL AND a.usesysid IS NOT NULL
