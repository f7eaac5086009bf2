-- Inserts a test job with an empty payload, and returns its id. The outbox_relay role cannot run this statement.
--
-- locks   the same as a producer's INSERT.
-- index   none.
INSERT INTO outbox.job (destination, topic, payload)
VALUES (%(destination)s, %(topic)s, '{}')
RETURNING id
