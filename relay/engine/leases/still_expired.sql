-- The claims of those jobs among `ids` whose lease is expired and whose row is not locked. The sweep runs it in place
-- of expired_leases.sql when it knows the running jobs from a mark.
--
-- locks   SKIP LOCKED, only to leave out locked rows. The locks end with this statement's transaction.
-- index   job_pkey. Only a running job has a `locked_until`.
SELECT j.id, j.claims, j.locked_by
  FROM unnest(%(ids)s::bigint[]) AS i (id)
 CROSS JOIN LATERAL (
       SELECT k.id, k.claims, k.locked_by
         FROM outbox.job k
        WHERE k.id = i.id AND k.locked_until < now()
          FOR UPDATE SKIP LOCKED
       ) j
