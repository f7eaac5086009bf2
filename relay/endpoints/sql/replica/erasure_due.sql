-- Returns the first unfinished erasure after the tenant name `after` whose awaited transactions have all ended. `open`
-- lists the transactions that are still in progress.
--
-- locks   none. Two replicas may finish the same erasure, which is harmless.
-- index   erasure_unfinished.
-- order   tenant.
SELECT x.tenant, x.erased_at
  FROM outbox.erasure x
 WHERE x.awaited IS NOT NULL AND x.tenant > %(after)s::text AND NOT x.awaited && %(open)s::text[]
 ORDER BY x.tenant
 LIMIT 1
