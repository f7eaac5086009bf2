-- Returns the id and position of each job in `ids` that has moved.
--
-- locks   none.
-- index   job_pkey.
-- order   none.
SELECT j.id, j.relay_sequence FROM outbox.job j WHERE j.id = ANY (%(ids)s::bigint[]) AND j.relay_sequence IS NOT NULL
