-- Returns a string that identifies this database until its server restarts: the server's start time and the database's
-- OID. The system identifier is unsuitable, because a server that was restored from a backup, or promoted to split a
-- shard, shares it with the original server.
--
-- locks   none.
SELECT pg_catalog.concat_ws(' ', EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time()), oid) AS identity
FROM pg_catalog.pg_database
WHERE datname = pg_catalog.current_database()
