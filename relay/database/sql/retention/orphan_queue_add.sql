-- Queues the deleted jobs in `ids` for later cleanup, because their stored responses are locked. A concurrent statement
-- may add a duplicate, which is harmless.
--
-- locks   none.
-- index   orphan_queue_pkey.
-- order   none.
INSERT INTO outbox.orphan_queue (job_id)
SELECT i.id
  FROM unnest(%(ids)s::bigint[]) AS i (id)
 WHERE (SELECT true FROM outbox.orphan_queue q WHERE q.job_id = i.id LIMIT 1) IS NULL
