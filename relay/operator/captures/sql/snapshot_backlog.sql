-- The receiver of a snapshot for which most jobs wait, and their number up to `cap`. No row if it has no receiver.
--
-- locks   none.
-- index   job_due.
SELECT b.receiver, b.waiting FROM outbox.snapshot_backlog(%(id)s::oid, %(destination)s::text, %(cap)s::integer) b
