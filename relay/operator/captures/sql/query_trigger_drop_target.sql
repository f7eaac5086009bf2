-- Names the trigger function for query_trigger_drop.sql, because a DO block cannot have parameters.
--
-- locks   none.
SELECT set_config('outbox.dropped_function', %(target)s::text, true)
