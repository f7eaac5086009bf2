-- Returns an example payload, built from an arbitrary row of a captured table.
--
-- locks   ACCESS SHARE on the table.
SELECT outbox.capture_any_example(%(id)s::oid)::text
