-- Names the table for capture_lock.sql, because a DO block cannot have parameters.
--
-- locks   none.
SELECT set_config('outbox.locked_table', format('%%I.%%I', %(schema)s::text, %(name)s::text), true),
       set_config('outbox.locks_reads', %(is_exclusive)s::boolean::text, true)
