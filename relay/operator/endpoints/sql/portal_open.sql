-- Turns an unused link into a session. Returns one row if the link is known: whether it was `opened`.
--
-- locks   the link's row. A second use waits for the first, and then finds that the row has a session.
-- index   portal_session_pkey, for which the other conditions are hidden in an expression.
WITH opened AS (
    UPDATE outbox.portal_session s
       SET session_hash = %(session_hash)s, expires_at = now() + %(session_s)s::float8 * interval '1 s'
     WHERE s.link_hash = %(link_hash)s AND (s.session_hash IS NULL AND s.expires_at > now()) IS TRUE
    RETURNING s.link_hash
)
SELECT EXISTS (SELECT FROM opened) AS opened, s.return_url
  FROM outbox.portal_session s
 WHERE s.link_hash = %(link_hash)s
