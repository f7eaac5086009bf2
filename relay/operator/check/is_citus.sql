-- Whether this database is a Citus node. Check this first: queries on the Citus catalog fail on other databases.
--
-- locks   none.
SELECT EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'citus') AS is_citus
