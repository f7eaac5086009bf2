-- Returns whether the current transaction inserted this endpoint. False means that endpoint_add.sql returned an
-- existing endpoint with the same idempotency key.
--
-- locks   none.
-- index   endpoint_pkey.
SELECT EXISTS (SELECT FROM outbox.endpoint e WHERE e.name = %(name)s AND e.xmin = pg_current_xact_id()::xid) AS is_new
