-- Whether the optional index job_entity exists and can be used. docs/operate/jobs.md has the statement that builds it.
--
-- locks   none.
SELECT EXISTS (SELECT FROM pg_index i WHERE i.indexrelid = to_regclass('outbox.job_entity') AND i.indisvalid)
