-- Deletes up to `limit` links and sessions that expired more than `age_s` ago. Returns their number.
--
-- locks   the deleted rows, SKIP LOCKED, so concurrent runs do not wait for each other.
-- index   portal_session_end, then portal_session_pkey.
-- order   oldest first.
WITH deleted AS (
    DELETE FROM outbox.portal_session s
     WHERE s.link_hash = ANY (ARRAY(
           SELECT o.link_hash
             FROM outbox.portal_session o
            WHERE o.expires_at < now() - %(age_s)s::float8 * interval '1 s'
            ORDER BY o.expires_at
            LIMIT %(limit)s::bigint
              FOR UPDATE SKIP LOCKED))
    RETURNING s.link_hash
)
SELECT count(*) AS deleted FROM deleted
