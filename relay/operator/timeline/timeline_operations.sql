-- Returns the newest `limit` audit log entries for each job in `ids`.
--
-- locks   none.
-- index   operation_job.
-- order   id of the operation.
SELECT i.id AS job_id, o.at, o.actor, o.verb, o.detail
  FROM unnest(%(ids)s::bigint[]) AS i (id)
 CROSS JOIN LATERAL (
       SELECT p.id, p.at, p.actor, p.verb, p.detail
         FROM outbox.operation p
        WHERE p.job_id = i.id
        ORDER BY p.job_id DESC, p.id DESC
        LIMIT %(limit)s) o
 ORDER BY o.id
