-- An outbox with old jobs and a one-day outage of the `billing` receiver. The parameters are the fields of `Size`.
WITH name AS (
    SELECT ARRAY['billing', 'archive'] || array_agg('partner-' || to_char(n, 'FM00')) AS of FROM generate_series(1, 18) n
),
job (part, n, destination, topic, entity_key, status, holds_lane, attempts, created_at, run_at, finished_at) AS (
    SELECT 1, n, name.of[1 + n %% 20], 'order.paid', 'order-' || n / 3, 'done', false, 1, t.at, t.at, t.at + interval '1 s'
      FROM name, generate_series(1, %(done)s) n,
           LATERAL (SELECT now() - interval '1 d' - interval '5 d' * (1 - n::float8 / %(done)s) AS at) t
     UNION ALL
    -- Dead letters. The first 20 block their entities and are older than all waiting jobs. The 21st died most recently.
    SELECT 2, n, 'archive', CASE WHEN n %% 3 = 0 THEN 'order.shipped' ELSE 'order.paid' END, 'lost-' || n, 'dead',
           n <= 20, 1, now() - interval '6 d', now() - interval '6 d',
           now() - CASE WHEN n = 21 THEN interval '30 min' ELSE interval '6 d' END
      FROM generate_series(1, %(dead)s) n
     UNION ALL
    SELECT 3, n, 'archive', 'order.paid', 'lost-' || (1 + n %% 20), 'blocked', true, 0, now() - interval '5 d',
           now() - interval '5 d', NULL
      FROM generate_series(1, 200) n
     UNION ALL
    -- Five busy entities, whose keys sort last, among many with one job and some jobs without an entity.
    SELECT 4, n, 'billing', 'order.paid',
           CASE WHEN b.is_busy THEN 'warehouse-' || b.place %% 5 WHEN n %% 10 > 0 THEN 'order-' || (900000 + n) END,
           CASE WHEN b.is_busy AND b.place > 5 THEN 'blocked' ELSE 'pending' END, true, 0, t.at, t.at, NULL
      FROM generate_series(1, %(waiting)s) n,
           LATERAL (SELECT n::bigint * %(busy)s / %(waiting)s AS place,
                           n::bigint * %(busy)s / %(waiting)s > (n::bigint - 1) * %(busy)s / %(waiting)s AS is_busy) b,
           LATERAL (SELECT now() - interval '1 d' * (1 - n::float8 / %(waiting)s) AS at) t
     UNION ALL
    SELECT 5, n, 'partner-01', 'order.paid', NULL, 'pending', true, n %% 2, now(), now() + interval '1 d', NULL
      FROM generate_series(1, %(others)s) n
     UNION ALL
    SELECT 6, n, NULL, 'nobody.asked', NULL, 'unrouted', true, 0, now(), now(), NULL FROM generate_series(1, %(others)s) n
),
inserted AS (
    INSERT INTO outbox.job (destination, topic, entity_key, status, holds_lane, attempts, claims, created_at, run_at,
                            finished_at, scheduled_at, payload)
    SELECT destination, topic, entity_key, status, holds_lane, attempts, attempts, created_at, run_at, finished_at,
           CASE WHEN part = 5 AND attempts = 0 THEN run_at END, json_build_object('order', n, 'note', repeat('x', 60))
      FROM job
    RETURNING id, status, finished_at
)
INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, status, duration_s, response)
SELECT i.id, 1, 1, i.finished_at, 'earlier', 'status', 'answered ' || s.code, s.code, 0.02, 'a private response'
  FROM inserted i, LATERAL (SELECT CASE WHEN i.finished_at > now() - interval '1 h' THEN 401 ELSE 422 END AS code) s
 WHERE i.status = 'dead'
