-- The ids of these leases that the replica has lost. A plain read, since a row that is only locked is not lost.
--
-- locks   none.
-- index   job_pkey.
-- order   as given.
SELECT h.id
  FROM unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[]) AS h (id, claims, locked_by)
 WHERE NOT EXISTS (SELECT
                     FROM outbox.job j
                    WHERE j.id = h.id AND j.claims = h.claims AND j.locked_by = h.locked_by)
