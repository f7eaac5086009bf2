-- The topics whose jobs reach the endpoints of their tenant.
--
-- locks   none.
-- index   none: a few rows.
SELECT t.name FROM outbox.topic t WHERE t.routed
