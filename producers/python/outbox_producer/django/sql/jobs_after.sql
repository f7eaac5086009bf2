-- Returns the jobs with an id greater than `after`. JSON is returned as text, because Django decodes json and jsonb
-- differently.
--
-- locks   none.
-- index   the primary key.
-- order   by id.
SELECT j.id, j.topic, j.payload::text AS payload, j.entity_key, j.tenant, j.destination, j.body, j.content_type,
       j.headers::text AS headers, j.idempotency_key, j.run_at, j.expires_at, j.priority, j.max_attempts,
       j.traceparent, j.tracestate
  FROM outbox.job j
 WHERE j.id > %(after)s
 ORDER BY j.id
