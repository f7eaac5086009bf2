-- The endpoints whose planned probe keeps a due job waiting. A `name` that is null matches everything.
--
-- locks   none.
-- index   endpoint_probe; job_due, in outbox.first_run_at.
-- order   name.
SELECT e.name
  FROM outbox.endpoint e
 WHERE e.probe_at > now() AND (%(name)s::text IS NULL OR e.name = %(name)s::text)
   AND outbox.first_run_at(e.name) <= now()
 ORDER BY e.name
