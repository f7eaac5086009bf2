-- Stores a new portal login link, and returns its expiry time.
--
-- locks   none that can block another session.
INSERT INTO outbox.portal_session (link_hash, tenant, read_only, actor, label, return_url, expires_at)
VALUES (%(link_hash)s, %(tenant)s, %(read_only)s, %(actor)s, %(label)s, %(return_url)s,
        now() + %(link_s)s::float8 * interval '1 s')
RETURNING expires_at
