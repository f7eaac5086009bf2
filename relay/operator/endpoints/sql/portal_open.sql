-- Converts an unused, unexpired portal link into a session. Returns no row for an unknown link. Otherwise, `opened` is
-- whether this call created the session.
--
-- locks   the link's row. A concurrent use of the link waits, and then finds that the link is already used.
-- index   portal_session_pkey. IS TRUE stops the planner from using an index for the other conditions.
WITH opened AS (
    UPDATE outbox.portal_session s
       SET session_hash = %(session_hash)s, expires_at = now() + %(session_s)s::float8 * interval '1 s'
     WHERE s.link_hash = %(link_hash)s AND (s.session_hash IS NULL AND s.expires_at > now()) IS TRUE
    RETURNING s.link_hash
)
SELECT EXISTS (SELECT FROM opened) AS opened, s.return_url
  FROM outbox.portal_session s
 WHERE s.link_hash = %(link_hash)s
