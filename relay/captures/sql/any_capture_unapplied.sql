-- Included by other statements: whether an existing table lacks the capture that the configuration declares for it (the
-- finding capture_broken). `captures` comes from `declared.to_parameter`.
-- A query capture is listed with its first source.
EXISTS (SELECT
          FROM jsonb_to_recordset(%(captures)s::jsonb) AS w (schema name, name name, topic text)
          JOIN pg_namespace n ON n.nspname = w.schema
          JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = w.name AND c.relkind IN ('r', 'p')
         WHERE outbox.capture_definition(c.oid) ->> 'topic' IS DISTINCT FROM w.topic
           AND NOT EXISTS (SELECT FROM outbox.query_captures() q WHERE q.name = w.topic AND q.state <> 'removed'))
