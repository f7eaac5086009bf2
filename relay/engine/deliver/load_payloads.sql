-- Returns the payloads of running jobs, with the position of each job in the arrays. Omits a job whose lease this
-- replica has lost, so the payload of a job that was erased or finished in the meantime is never returned.
--
-- fence   (claims, locked_by) of each job, as in settle.sql.
-- locks   None.
-- index   job_pkey. LIMIT keeps the subquery from being flattened into a join, which could scan the table.
-- order   None.
SELECT h.ordinal, j.body
  FROM unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[])
       WITH ORDINALITY AS h (id, claims, locked_by, ordinal)
 CROSS JOIN LATERAL (
       SELECT coalesce(convert_to(k.payload::text, 'UTF8'), k.body) AS body
         FROM outbox.job k
        WHERE k.id = h.id AND k.claims = h.claims AND k.locked_by = h.locked_by
        LIMIT 1
       ) j
