-- Returns the server's start time, its connection limit for ordinary users, and the number of live replicas that serve
-- this database. The start time identifies the server, as in identity.sql.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
SELECT pg_catalog.pg_postmaster_start_time() AS started_at,
       current_setting('max_connections')::integer - current_setting('superuser_reserved_connections')::integer
           - coalesce(current_setting('reserved_connections', true)::integer, 0) AS allowed,
       (SELECT count(*)
          FROM outbox.replica r
         WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
       ) AS replicas
