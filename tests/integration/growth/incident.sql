-- The growth test's dataset: an outbox during an incident. The receivers of `billing` and of acme's endpoint `down`
-- have been failing for ten hours.
--
-- Each row of `part` is a group of similar jobs. Parts with `n` jobs grow with the dataset, and the others have a fixed
-- size. The parts are ordered by both id and time, so a search from either end must scan past many jobs that do not
-- match. Each part spans ten minutes of an hour, so a filter in whole hours selects the same jobs for 30 minutes.
WITH part (place, jobs, destination, entity, status, holds_lane, attempts, waits, error) AS (
    VALUES (1, 1, 'billing', 'one', 'done', false, 1, NULL::interval, NULL::integer),
           (1, 1, %(down)s, 'one', 'done', false, 1, NULL, NULL),
           (1, 5, %(quiet)s, 'quiet-#', 'done', false, 1, NULL, NULL),
           (1, 5, %(other)s, 'other-#', 'done', false, 1, NULL, NULL),
           (2, %(n)s, 'billing', 'paid-#', 'done', false, 1, NULL, NULL),
           (2, %(n)s, 'search', 'paid-#', 'done', false, 1, NULL, NULL),
           (2, %(n)s, %(down)s, 'paid-#', 'done', false, 1, NULL, NULL),
           (3, %(n)s, 'billing', NULL, 'discarded', false, 0, NULL, NULL),
           (4, %(n)s, 'billing', 'lost-#', 'dead', true, 3, NULL, 500),
           (4, %(n)s, %(down)s, 'lost-#', 'dead', true, 3, NULL, 500),
           (5, 1, 'billing', 'one', 'dead', false, 3, NULL, 422),
           (5, 1, %(down)s, 'one', 'dead', false, 3, NULL, 422),
           (5, 20, 'search', 'few-#', 'dead', false, 3, NULL, 422),
           (6, %(n)s, 'billing', 'lost-#', 'blocked', true, 0, NULL, NULL),
           (6, %(n)s, %(down)s, 'lost-#', 'blocked', true, 0, NULL, NULL),
           (7, 1, 'billing', 'busy', 'pending', true, 2, '6 h', 503),
           (8, %(n)s, 'billing', 'busy', 'blocked', true, 0, NULL, NULL),
           (9, %(n)s, 'billing', 'retry-#', 'pending', true, 2, '6 h', 503),
           (9, %(n)s, %(down)s, 'retry-#', 'pending', true, 2, '6 h', 503),
           (10, 1, 'billing', 'one', 'pending', true, 2, '6 h', 422),
           (10, 1, %(down)s, 'one', 'pending', true, 2, '6 h', 422),
           (11, %(n)s, 'billing', 'week-#', 'pending', true, 0, '7 d', NULL),
           (12, %(n)s, NULL, NULL, 'unrouted', true, 0, NULL, NULL),
           (13, %(n)s, 'billing', 'due-#', 'pending', true, 0, NULL, NULL),
           (13, %(n)s, 'billing', NULL, 'pending', true, 0, NULL, NULL),
           (13, %(n)s, %(down)s, 'due-#', 'pending', true, 0, NULL, NULL),
           (14, 1, 'billing', 'new', 'pending', true, 0, NULL, NULL),
           (14, 1, 'search', 'new', 'done', false, 1, NULL, NULL)
),
inserted AS (
    INSERT INTO outbox.job (routed, destination, tenant, topic, entity_key, idempotency_key, status, holds_lane, attempts, claims,
                            created_at, run_at, scheduled_at, finished_at, discard_reason, payload)
    SELECT p.destination IS NOT DISTINCT FROM 'search', p.destination,
           CASE WHEN p.destination = %(other)s THEN 'globex' WHEN p.destination IN (%(down)s, %(quiet)s) THEN 'acme' END,
           CASE WHEN p.destination IS NULL THEN 'nobody.asked' WHEN p.entity = 'one' THEN 'order.shipped'
                ELSE 'order.paid' END,
           replace(p.entity, '#', to_char(i, 'FM0000000')),
           CASE WHEN p.entity = 'new' THEN 'key-new' ELSE gen_random_uuid()::text END,
           p.status, p.holds_lane, p.attempts, p.attempts, t.at, coalesce(now() + p.waits, t.at),
           CASE WHEN p.attempts = 0 THEN now() + p.waits END,
           CASE WHEN p.status IN ('done', 'dead', 'discarded') THEN t.at + interval '1 s' END,
           CASE WHEN p.status = 'discarded' THEN 'expired' END,
           json_build_object('order', i, 'error', p.error)
      FROM part p
     CROSS JOIN generate_series(1, p.jobs) i
     CROSS JOIN LATERAL (SELECT now() - interval '1 h' * (14.5 - p.place) + interval '10 min' * i / p.jobs AS at) t
     ORDER BY p.place, i, p.destination, p.entity
    RETURNING id, destination, attempts, created_at, (payload ->> 'error')::integer AS error
),
attempts AS (
    INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, status, duration_s, response)
    SELECT id, attempts, attempts, created_at + interval '1 s', 'earlier', 'status', 'answered ' || error, error, 0.02, 'no'
      FROM inserted
     WHERE error IS NOT NULL
)
INSERT INTO outbox.timer (tenant, topic, name, run_at, created_at, priority, entity_key, idempotency_key, payload)
SELECT '', 'order.paid', 'timer-' || i, now() + interval '7 d', now(), 1, 'timer-' || i, 'timer-' || i, '{}'
  FROM generate_series(1, %(n)s) i
