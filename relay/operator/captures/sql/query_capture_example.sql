-- Returns any one document of a query capture, or no row. The query runs as the connected user.
--
-- locks   ACCESS SHARE on the query's tables.
SELECT e.payload::text, e.problem FROM outbox.query_example(%(definition)s::jsonb) e
