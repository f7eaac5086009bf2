-- Marks a tenant erasure as complete, unless the tenant has been erased again since `erased_at`.
--
-- locks   the tenant's row.
-- index   erasure_pkey.
UPDATE outbox.erasure x SET awaited = NULL
 WHERE x.tenant = %(tenant)s::text AND x.erased_at = %(erased_at)s::timestamptz
