-- Captures a table, or replaces its definition.
--
-- locks   SHARE ROW EXCLUSIVE on the table, which stops its writers.
SELECT FROM outbox.capture(%(id)s::oid, %(topic)s::text, %(columns)s::text[], %(changed)s::text[], %(tenant)s::text,
                           %(shape)s::text, %(as_text)s::text[])
