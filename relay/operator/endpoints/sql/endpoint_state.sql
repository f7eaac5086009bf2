-- Disables or enables an endpoint as the operator. The trigger endpoint_keep does the rest.
--
-- locks   the row, which the transaction has locked.
-- index   endpoint_pkey.
UPDATE outbox.endpoint e
   SET state = %(state)s::text, state_by = 'operator',
       state_why = CASE WHEN %(state)s::text <> 'active' THEN left(%(why)s::text, 1024) END
 WHERE e.name = %(name)s
