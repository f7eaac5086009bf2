-- A text that distinguishes this database from every other, until its server restarts. The system identifier would not:
-- a server that was restored from a backup, or promoted to split a shard, has that of its origin.
--
-- locks   none.
SELECT pg_catalog.concat_ws(' ', EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time()), oid) AS identity
FROM pg_catalog.pg_database
WHERE datname = pg_catalog.current_database()
