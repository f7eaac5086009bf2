-- Reads the queue of deleted jobs whose stored responses still have to be cleared. Returns the next `limit` jobs after
-- the id `after`, and whether this role may remove them from the queue.
--
-- locks   none.
-- index   orphan_queue_pkey.
-- order   job_id.
SELECT q.job_id, has_table_privilege('outbox.orphan_queue', 'DELETE') AS can_remove
  FROM outbox.orphan_queue q
 WHERE q.job_id > %(after)s::bigint
 ORDER BY q.job_id
 LIMIT %(limit)s
