-- Returns a tenant's quota usage and the seconds left in the current period. Returns no row if no period is running.
--
-- locks   none.
-- index   tenant_allowance_pkey.
SELECT a.used, extract(epoch FROM a.ends_at - now())::float8 AS left_s
  FROM outbox.tenant_allowance a
 WHERE a.tenant = %(tenant)s AND a.kind = %(kind)s AND a.ends_at > now()
