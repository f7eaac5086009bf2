-- The database's clock in seconds, read before and after commit_and_chain.sql, and the time at which the server
-- started, which identifies the server whatever its address is. The server times the commit, so neither the distance to
-- the replica nor its busy event loop counts.
--
-- locks   none.
SELECT date_part('epoch', clock_timestamp()) AS clock_s,
       date_part('epoch', pg_postmaster_start_time()) AS server
