-- The migrations that were applied to the database.
--
-- locks   none.
-- index   none: one row for each migration.
-- order   version, as `relay.database.schema.migration.compare_migrations` expects.
SELECT m.version, m.name, m.checksum, m.old_replicas_may_run FROM outbox.migration m ORDER BY m.version
