-- Jobs in every state, and rows in the other tables, as every release stores them. No replica serves `archive`.
INSERT INTO outbox.destination (name, topics, paused_at, paused_why) VALUES ('archive', '{}', now(), 'maintenance');

INSERT INTO outbox.job (destination, topic, entity_key, status, holds_lane, attempts, claims, run_at, finished_at,
                        locked_by, locked_until, headers, payload)
SELECT s.destination, 'stored.' || s.status, 'stored-' || s.lane || '-' || n, s.status, s.holds_lane, s.claims, s.claims,
       now() + s.due_in, CASE WHEN s.status IN ('done', 'dead', 'discarded') THEN now() END,
       CASE s.status WHEN 'running' THEN 'gone 1' END, CASE s.status WHEN 'running' THEN now() + interval '1 day' END,
       '{"X-Shop": "7"}', (' {"n": ' || n || ', "total": 1.10, "name": "Zoë"} ')::json
  FROM generate_series(1, 500) AS n,
       (VALUES ('archive', 'done', 1, false, 1, interval '0'),
               ('archive', 'discarded', 1, false, 0, '0'),
               ('archive', 'pending', 1, true, 0, '0'),
               ('archive', 'pending', 2, true, 0, '1 year'),
               ('archive', 'pending', 3, true, 2, '1 hour'),
               ('archive', 'running', 4, true, 1, '0'),
               ('archive', 'blocked', 4, true, 0, '0'),
               ('archive', 'dead', 5, true, 3, '0'),
               ('archive', 'dead', 6, false, 3, '0'),
               (NULL, 'unrouted', 7, true, 0, '0')) AS s (destination, status, lane, holds_lane, claims, due_in);

INSERT INTO outbox.job (destination, topic, body, content_type, priority, max_attempts, traceparent, tracestate)
VALUES ('archive', 'stored.bytes', '\x00ff', 'application/octet-stream', 3, 5, '00-a-b-01', 'x=y');

INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, status, duration_s, response)
SELECT j.id, 1, 1, 'gone', 'status', 'answered 503', 503, 0.5, 'later' FROM outbox.job j WHERE j.status = 'dead';

INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
SELECT 'operator', 'cancel', j.id, j.destination, '{"why": "a test order"}' FROM outbox.job j WHERE j.status = 'discarded';
