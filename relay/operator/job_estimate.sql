-- Returns the estimated row count of the job table, for a progress bar. Null if the table is empty or was never
-- analyzed.
--
-- locks   none.
SELECT CASE WHEN c.reltuples > 0 THEN c.reltuples::bigint END FROM pg_class c WHERE c.oid = 'outbox.job'::regclass
