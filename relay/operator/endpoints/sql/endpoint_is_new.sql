-- Whether this transaction has inserted the endpoint that endpoint_add.sql returned.
--
-- locks   none.
-- index   endpoint_pkey.
SELECT EXISTS (SELECT FROM outbox.endpoint e WHERE e.name = %(name)s AND e.xmin = pg_current_xact_id()::xid) AS is_new
