-- Deletes all links and sessions of a tenant. Returns the number of those that had not expired.
--
-- locks   their rows. It waits for a link that is being opened, and deletes its session.
-- index   portal_session_tenant.
WITH revoked AS (
    DELETE FROM outbox.portal_session s WHERE s.tenant = %(tenant)s RETURNING s.expires_at
)
SELECT count(*) FILTER (WHERE r.expires_at > now()) AS revoked FROM revoked r
