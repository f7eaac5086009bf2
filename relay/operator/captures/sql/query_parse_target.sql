-- Names the query for query_parse.sql, because a DO block cannot have parameters.
--
-- locks   none.
SELECT set_config('outbox.parsed_query', %(query)s::text, true)
