-- The topics that endpoints can receive.
--
-- locks   none.
-- index   topic_pkey.
-- order   name.
SELECT t.name, t.description, t.example::text FROM outbox.topic t ORDER BY t.name
