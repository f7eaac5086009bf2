-- Removes the jobs in `ids`, which have no response left, from the queue.
--
-- locks   the rows. It waits only for the same statement in another session.
-- index   orphan_queue_pkey.
-- order   none.
DELETE FROM outbox.orphan_queue q WHERE q.job_id = ANY (%(ids)s::bigint[])
