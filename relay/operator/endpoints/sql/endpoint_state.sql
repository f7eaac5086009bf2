-- Disables or enables an endpoint on behalf of an operator. The trigger endpoint_keep updates the columns that depend
-- on the state.
--
-- locks   the endpoint's row, which the caller has already locked.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e
   SET state = %(state)s::text, state_by = 'operator',
       state_why = CASE WHEN %(state)s::text <> 'active' THEN left(%(why)s::text, 1024) END
 WHERE e.name = %(name)s
