-- Returns the state of each query capture; see outbox.query_captures. Every role of the outbox may run it.
--
-- locks   none.
-- index   capture_note_age from its start; capture_document_problem.
-- order   name.
SELECT q.name AS topic, q.definition ->> 'key' AS key, q.definition ->> 'tenant' AS tenant,
       ARRAY(SELECT format('%%I.%%I', s ->> 'schema', s ->> 'table')
               FROM jsonb_array_elements(q.definition -> 'sources') s) AS sources,
       q.state, q.unwatched, left(q.error, 500) AS error, q.error_since, q.is_held,
       greatest(date_part('epoch', now() - q.oldest_note_at), 0) AS lag_s, q.problems AS unusable, q.scans
  FROM outbox.query_captures() q
 WHERE q.state <> 'removed'
