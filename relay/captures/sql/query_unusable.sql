-- Returns one of a query capture's documents that cannot be sent. `id` is the end of its entity key.
--
-- locks   none.
-- index   capture_document_problem.
SELECT CASE WHEN d.key IS NOT NULL THEN d.id END AS id, left(d.problem, 500) AS problem
  FROM outbox.capture_document d
 WHERE d.capture = %(name)s AND d.problem IS NOT NULL
 LIMIT 1
