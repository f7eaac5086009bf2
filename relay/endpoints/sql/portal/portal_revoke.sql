-- Deletes all of a tenant's portal links and sessions. Returns how many of them had not expired.
--
-- locks   the deleted rows. If a link is being opened concurrently, waits and then deletes the resulting session.
-- index   portal_session_tenant.
WITH revoked AS (
    DELETE FROM outbox.portal_session s WHERE s.tenant = %(tenant)s RETURNING s.expires_at
)
SELECT count(*) FILTER (WHERE r.expires_at > now()) AS revoked FROM revoked r
