-- Returns the snapshot's receiver with the most waiting jobs, and its job count, capped at `cap`. Returns no row if the
-- snapshot has no receivers.
--
-- locks   none.
-- index   job_due.
SELECT b.receiver, b.waiting FROM outbox.snapshot_backlog(%(id)s::oid, %(destination)s::text, %(cap)s::integer) b
