-- Returns the fencing tokens of the jobs in `ids` whose lease is expired, skipping locked rows. While vacuum is
-- blocked, the sweep already has the candidate ids and runs this instead of expired_leases.sql.
--
-- locks   FOR UPDATE SKIP LOCKED, only to filter out locked rows. The transaction ends after this statement.
-- index   job_pkey. No status check is needed, because only running jobs have a `locked_until`.
SELECT j.id, j.claims, j.locked_by
  FROM unnest(%(ids)s::bigint[]) AS i (id)
 CROSS JOIN LATERAL (
       SELECT k.id, k.claims, k.locked_by
         FROM outbox.job k
        WHERE k.id = i.id AND k.locked_until < now()
          FOR UPDATE SKIP LOCKED
       ) j
