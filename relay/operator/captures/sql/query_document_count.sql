-- Counts the documents that a query capture has read, up to `cap`.
--
-- locks   none.
-- index   capture_document_pkey.
SELECT count(*) FROM (SELECT FROM outbox.capture_document d WHERE d.capture = %(name)s LIMIT %(cap)s) c
