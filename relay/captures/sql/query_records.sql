-- Returns every existing or removed query capture with the state of its triggers; see outbox.query_captures.
--
-- locks   none.
-- index   none: one row per query capture.
-- order   name.
SELECT q.name, q.definition::text, q.state, quote_ident(q.login) AS login,
       ARRAY(SELECT format('%%I.%%I', s ->> 'schema', s ->> 'table') = ANY (q.unwatched)
               FROM jsonb_array_elements(q.definition -> 'sources') s) AS is_unwatched
  FROM outbox.query_captures() q
