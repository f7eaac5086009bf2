-- Returns the topic catalog: the topics that endpoints can subscribe to.
--
-- locks   none.
-- index   topic_pkey.
-- order   name.
SELECT t.name, t.description, t.example::text FROM outbox.topic t ORDER BY t.name
