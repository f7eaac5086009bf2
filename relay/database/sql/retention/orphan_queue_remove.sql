-- Removes the jobs in `ids` from the cleanup queue after their responses have been cleared.
--
-- locks   the rows. It waits only for the same statement in another session.
-- index   orphan_queue_pkey.
-- order   none.
DELETE FROM outbox.orphan_queue q WHERE q.job_id = ANY (%(ids)s::bigint[])
