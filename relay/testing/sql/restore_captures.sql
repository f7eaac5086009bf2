-- Restores the query captures in `known` that a test has deleted by truncating the outbox. Their triggers have survived.
-- Returns the new value for `known`.
--
-- locks   the inserted rows.
-- index   query_capture_pkey.
WITH restored AS (
    INSERT INTO outbox.query_capture (name, definition, login)
    SELECT k.name, k.definition, k.login
      FROM jsonb_to_recordset(%(known)s) AS k (name text, definition jsonb, login text)
     WHERE NOT EXISTS (SELECT FROM outbox.query_capture c WHERE c.name = k.name) AND outbox.has_query_reader(k.name, k.login)
        ON CONFLICT DO NOTHING
    RETURNING name, definition, login
)
SELECT to_jsonb(r) FROM restored r
 UNION ALL
SELECT to_jsonb(c) FROM (SELECT name, definition, login FROM outbox.query_capture WHERE removed_at IS NULL) c
