-- Returns why query captures send nothing, or not every document.
--
-- locks   none.
-- index   capture_document_problem.
SELECT q.name, q.error FROM outbox.query_captures() q WHERE q.error IS NOT NULL
 UNION ALL
(SELECT d.capture || coalesce(':' || d.key, ''), d.problem FROM outbox.capture_document d WHERE d.problem IS NOT NULL LIMIT 5)
