-- Stores a new link, and returns when it expires.
--
-- locks   none that anybody can wait for.
INSERT INTO outbox.portal_session (link_hash, tenant, read_only, actor, label, return_url, expires_at)
VALUES (%(link_hash)s, %(tenant)s, %(read_only)s, %(actor)s, %(label)s, %(return_url)s,
        now() + %(link_s)s::float8 * interval '1 s')
RETURNING expires_at
