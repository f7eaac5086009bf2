-- Counts `wanted` more for a tenant, in a new period if the last one has ended. Returns the count before, and the
-- seconds until the period ends. A caller that may start nothing rolls back.
--
-- locks   the row, waited for, so the callers for one tenant take turns.
-- index   tenant_allowance_pkey.
INSERT INTO outbox.tenant_allowance AS a (tenant, kind, used, ends_at)
VALUES (%(tenant)s, %(kind)s, %(wanted)s::integer, now() + %(period_s)s::float8 * interval '1 s')
    ON CONFLICT (tenant, kind) DO UPDATE
       SET used = excluded.used + CASE WHEN a.ends_at > now() THEN a.used ELSE 0 END,
           ends_at = CASE WHEN a.ends_at > now() THEN a.ends_at ELSE excluded.ends_at END
RETURNING a.used - %(wanted)s::integer AS used_before, extract(epoch FROM a.ends_at - now())::float8 AS left_s
