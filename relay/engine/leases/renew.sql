-- Extends the leases of this replica's running jobs, and returns the ids of the jobs that were renewed.
--
-- fence   (claims, locked_by) of each job, as in settle.sql.
-- locks   The jobs, SKIP LOCKED. A claim can lock a job briefly, and the next renewal still comes before the lease
--         expires. A missing id therefore does not imply a lost lease. lost_leases.sql distinguishes the two cases.
-- index   job_pkey. `locked_until` is not indexed, which allows HOT updates.
-- order   By id, as given.
WITH own AS MATERIALIZED (
    SELECT j.id
      FROM unnest(%(ids)s::bigint[], %(claims)s::integer[], %(locked_by)s::text[]) AS h (id, claims, locked_by)
     CROSS JOIN LATERAL (
           SELECT k.id
             FROM outbox.job k
            WHERE k.id = h.id AND k.claims = h.claims AND k.locked_by = h.locked_by
              FOR UPDATE SKIP LOCKED
           ) j
)
UPDATE outbox.job j
   SET locked_until = now() + %(lease_s)s::float8 * interval '1 s'
 WHERE j.id = ANY (ARRAY(SELECT o.id FROM own o))
RETURNING j.id
