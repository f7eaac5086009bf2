-- Returns the payloads of running jobs, with the position of each job in the arrays. Omits a job whose lease this
-- replica has lost, so the payload of a job that was erased or finished in the meantime is never returned. Also omits
-- the jobs of a paused destination or endpoint, which may have waited for memory since long before the pause.
--
-- fence   (claims, locked_by) of each job, as in settle.sql.
-- locks   None.
-- index   job_pkey, destination_pkey and endpoint_pkey. LIMIT keeps the subquery from being flattened into a join,
--         which could scan the table.
-- order   None.
SELECT h.ordinal, j.body
  FROM unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[])
       WITH ORDINALITY AS h (id, claims, locked_by, ordinal)
 CROSS JOIN LATERAL (
       SELECT coalesce(convert_to(k.payload::text, 'UTF8'), k.body) AS body
         FROM outbox.job k
        WHERE k.id = h.id AND k.claims = h.claims AND k.locked_by = h.locked_by
          AND (SELECT d.paused_at FROM outbox.destination d WHERE d.name = k.destination) IS NULL
          AND (SELECT e.state FROM outbox.endpoint e WHERE e.name = k.destination) IS DISTINCT FROM 'paused'
        LIMIT 1
       ) j
