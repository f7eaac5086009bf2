-- Notes that an erasure has no job left, unless the tenant has been erased again since.
--
-- locks   the tenant's row.
-- index   erasure_pkey.
UPDATE outbox.erasure x SET awaited = NULL WHERE x.tenant = %(tenant)s::text AND x.erased_at = %(erased_at)s::timestamptz
