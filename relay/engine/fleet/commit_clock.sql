-- Returns the server's clock in seconds. It is read before and after commit_and_chain.sql to measure commit latency on
-- the server, which excludes network latency and delays in the replica's event loop.
--
-- `server` is the server's start time, which identifies the server regardless of its address.
--
-- locks   none.
SELECT date_part('epoch', clock_timestamp()) AS clock_s,
       date_part('epoch', pg_postmaster_start_time()) AS server
