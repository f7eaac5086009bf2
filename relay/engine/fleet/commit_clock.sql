-- The database's clock in seconds, read before and after commit_and_chain.sql, and the time at which the server
-- started, which identifies the server whatever its address is.
--
-- All names have their schema, since behind a pooler the relay's search_path ends with the commit.
--
-- locks   none.
SELECT pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()) AS clock_s,
       pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()) AS server
