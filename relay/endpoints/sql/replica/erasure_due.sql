-- The first unfinished erasure after the tenant `after` that waits for none of the `open` transactions.
--
-- locks   none. Two replicas may finish the same erasure, which is harmless.
-- index   erasure_unfinished.
-- order   tenant.
SELECT x.tenant, x.erased_at
  FROM outbox.erasure x
 WHERE x.awaited IS NOT NULL AND x.tenant > %(after)s::text AND NOT x.awaited && %(open)s::text[]
 ORDER BY x.tenant
 LIMIT 1
