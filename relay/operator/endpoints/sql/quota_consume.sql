-- Adds `wanted` to a tenant's quota usage, starting a new period if the previous period has ended. Returns the usage
-- before this call, and the seconds left in the period. The caller enforces the limit, and normally rolls back if the
-- quota was already used up.
--
-- locks   the quota row, which serializes concurrent calls for the same tenant and kind.
-- index   tenant_allowance_pkey.
INSERT INTO outbox.tenant_allowance AS a (tenant, kind, used, ends_at)
VALUES (%(tenant)s, %(kind)s, %(wanted)s::integer, now() + %(period_s)s::float8 * interval '1 s')
    ON CONFLICT (tenant, kind) DO UPDATE
       SET used = excluded.used + CASE WHEN a.ends_at > now() THEN a.used ELSE 0 END,
           ends_at = CASE WHEN a.ends_at > now() THEN a.ends_at ELSE excluded.ends_at END
RETURNING a.used - %(wanted)s::integer AS used_before, extract(epoch FROM a.ends_at - now())::float8 AS left_s
