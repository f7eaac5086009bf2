-- How many connections the server has at most, how many it allows to ordinary users, how many are in use, and how many
-- of those belong to the replica whose connections' names begin with `name`. Every user may read these columns of
-- every session. The view pg_stat_activity would take longer to plan.
--
-- locks   none.
SELECT current_setting('max_connections')::integer AS max_connections,
       current_setting('max_connections')::integer - current_setting('superuser_reserved_connections')::integer
           - coalesce(current_setting('reserved_connections', true)::integer, 0) AS allowed,
       count(*) AS used,
       count(*) FILTER (WHERE starts_with(a.application_name, %(name)s)) AS own
  FROM pg_catalog.pg_stat_get_activity(NULL) a
 WHERE a.datid IS NOT NULL AND a.usesysid IS NOT NULL
