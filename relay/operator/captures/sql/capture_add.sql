-- Starts capturing a table's row changes, or replaces its capture definition.
--
-- locks   SHARE ROW EXCLUSIVE on the table, which blocks writes.
SELECT FROM outbox.capture(%(id)s::oid, %(topic)s::text, %(columns)s::text[], %(changed)s::text[], %(tenant)s::text,
                           %(shape)s::text, %(as_text)s::text[])
