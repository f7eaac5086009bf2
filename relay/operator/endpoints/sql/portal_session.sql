-- Looks up a portal session by its token hash, even if it has expired. Also returns the database's time.
--
-- locks   none.
-- index   portal_session_hash.
SELECT s.link_hash, s.tenant, s.read_only, s.actor, s.label, s.return_url, s.expires_at <= now() AS expired,
       now() AS now
  FROM outbox.portal_session s
 WHERE s.session_hash = %(session_hash)s
