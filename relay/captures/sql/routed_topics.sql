-- Returns the topics whose jobs are routed to their tenant's endpoints.
--
-- locks   none.
-- index   none: a few rows.
SELECT t.name FROM outbox.topic t WHERE t.routed
