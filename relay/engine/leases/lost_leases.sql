-- Returns the ids of the given jobs whose fencing token no longer matches, which means that the lease is lost. It reads
-- without locking, so that a row locked by another session is not mistaken for a lost lease.
--
-- locks   None.
-- index   job_pkey.
-- order   As given.
SELECT h.id
  FROM unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[]) AS h (id, claims, locked_by)
 WHERE NOT EXISTS (SELECT
                     FROM outbox.job j
                    WHERE j.id = ANY (ARRAY[h.id]) AND j.claims = h.claims AND j.locked_by = h.locked_by)
