"""An outbox with many problems: three kinds of dead letters, blocked lanes, a paused destination, unrouted jobs."""

from dataclasses import dataclass

from tests.support.queries import SMALL_IDS_SQL, Connection

MARKUP = '{"note": "<script>document.title = \'owned\'</script><img src=x onerror=alert(1)>"}'
TRACE_ID = "0af7651916cd43dd8448eb211c80319c"

_DESTINATIONS = """
INSERT INTO outbox.destination (name, topics, on_dead, paused_at, paused_why) VALUES
    ('billing', '{order.*}', 'block', NULL, NULL),
    ('search', '{order.*}', 'skip', NULL, NULL),
    ('shipping', '{order.paid}', 'block', now() - interval '9 min', 'their maintenance until 18:00')
"""
_REPLICA = """
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, state)
VALUES ('relay-0-5e1f00d5', '0.1.0', now() - interval '1 d', now(), '{billing,search,shipping}',
        jsonb_build_object('billing', jsonb_build_object(
            'breaker', 'open', 'until', extract(epoch FROM now()) + 30, 'error', jsonb_build_object(
                'at', extract(epoch FROM now()), 'class', 'status', 'detail', 'answered 503 Service Unavailable',
                'trace_id', NULL))))
"""
# Includes three dead letters that block their lanes, two without an entity key, and one that later jobs have skipped.
_JOBS = """
INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, payload, status, holds_lane, attempts, claims,
                        created_at, finished_at, traceparent)
SELECT 'billing', 'order.paid', 'order-' || n, 'dead-' || n, ('{"order_id": ' || n || ', "total": "19.99"}')::json,
       'dead', true, 3, 3, now() - interval '2 h', now() - n * interval '7 min',
       '00-' || %(trace_id)s || '-b7ad6b7169203331-01'
  FROM generate_series(1, 3) n
 UNION ALL
SELECT 'billing', 'invoice.sent', NULL, 'loose-' || n, %(markup)s::json, 'dead', false, 3, 3, now() - interval '3 h',
       now() - interval '2 h', NULL
  FROM generate_series(1, 2) n
 UNION ALL
SELECT 'search', 'order.paid', 'order-9', 'overtaken', '{}', 'dead', false, 3, 3, now() - interval '3 h',
       now() - interval '2 h', NULL
 UNION ALL
SELECT 'billing', 'order.paid', 'order-' || 1 + n %% 3, 'behind-' || n, '{}', 'blocked', true, 0, 0,
       now() - interval '1 h', NULL, NULL
  FROM generate_series(1, 20) n
 UNION ALL
SELECT 'search', 'order.paid', NULL, 'done-' || n, '{}', 'done', false, 1, 1, now() - interval '40 s',
       now() - n * interval '100 ms', NULL
  FROM generate_series(1, 90) n
 UNION ALL
SELECT 'shipping', 'order.paid', NULL, 'waits-' || n, '{}', 'pending', true, 0, 0, now() - interval '8 min', NULL, NULL
  FROM generate_series(1, 12) n
"""
_FAILURES = """
INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, status, duration_s,
                            response)
SELECT j.id, c, c, j.finished_at - (3 - c) * interval '5 min', 'relay-0-5e1f00d5', 'status',
       'answered 503 Service Unavailable', 503, 0.21, convert_to('<html><body>upstream is down</body></html>', 'UTF8')
  FROM outbox.job j CROSS JOIN generate_series(1, 3) c
 WHERE j.status = 'dead'
"""
_BINARY = """
INSERT INTO outbox.job (destination, topic, idempotency_key, body, content_type, headers)
VALUES ('billing', 'order.label', 'binary', '\\x00ff10', 'application/octet-stream', '{"X-Label": "<b>bold</b>"}')
RETURNING id
"""


_BACKOFF = """
INSERT INTO outbox.job (destination, topic, idempotency_key, payload, attempts, claims, run_at)
VALUES ('billing', 'order.paid', 'backoff', '{}', 2, 2, now() + interval '5 h')
RETURNING id
"""
_REPLAY = """
INSERT INTO outbox.replay (destination, since, until, rate_per_s, actor, collected_up_to)
VALUES ('billing', now() - interval '1 d', now(), 100, 'ada', now())
"""

# Seven days of traffic for two destinations. In 10 minutes of the last hour, requests are slow and mostly fail.
_TRAFFIC = """
INSERT INTO outbox.traffic (step, at, destination, delivered, failed, backlog, dead, durations)
SELECT s.step, date_trunc(s.step, now(), 'UTC') - ago * ('1 ' || s.step)::interval, d.name,
       CASE WHEN bad THEN 20 ELSE 60 + ago * 37 % 30 END, CASE WHEN bad THEN 50 ELSE ago % 7 / 6 END,
       CASE WHEN bad THEN (22 - ago) * 40 ELSE 0 END, CASE WHEN ago < 12 AND d.name = 'billing' THEN 5 ELSE 0 END,
       CASE WHEN bad THEN '{0,0,0,0,5,20,30,10,4,1,0,0,0,0}'::integer[]
            ELSE ARRAY[0, 10, 35, 20 + ago % 5, 4, ago % 3, 0, 0, 0, 0, 0, 0, 0, 0] END
  FROM (VALUES ('minute', 60), ('hour', 168)) AS s (step, steps)
 CROSS JOIN (VALUES ('billing'), ('search')) AS d (name)
 CROSS JOIN LATERAL generate_series(0, s.steps - 1) AS ago
 CROSS JOIN LATERAL (SELECT ago BETWEEN 12 AND 21 AND d.name = 'billing' AND s.step = 'minute' AS bad) b
"""


async def record_traffic(connection: Connection) -> None:
    """Fills outbox.traffic."""
    await connection.execute(_TRAFFIC)


@dataclass(frozen=True)
class Seeded:
    """The seeded job ids. `heads` and `loose` are dead letters of `billing`, and `overtaken` is one of `search`."""

    heads: list[int]
    loose: list[int]
    overtaken: int
    done: int
    waits: int
    binary: int
    unrouted: int
    backoff: int


async def seed(connection: Connection) -> Seeded:
    """Fills an empty outbox. The replica row expires after `HEARTBEAT_TTL_S` unless `keep_replicas_alive` is used."""
    await connection.execute(SMALL_IDS_SQL)
    await connection.execute(_DESTINATIONS)
    await connection.execute(_REPLICA)
    await connection.execute(_REPLAY)
    await connection.execute(_JOBS, {"trace_id": TRACE_ID, "markup": MARKUP})
    await connection.execute("UPDATE outbox.job SET scheduled_at = NULL")
    await connection.execute(_FAILURES)
    [binary] = await _ids(connection, _BINARY)
    [unrouted] = await _ids(
        connection,
        "INSERT INTO outbox.job (topic, payload) VALUES ('nobody.listens', '{}') RETURNING id",
    )
    [backoff] = await _ids(connection, _BACKOFF)
    await connection.execute("INSERT INTO outbox.pruned_delivery VALUES ('search', now() - interval '1 h')")
    found = {
        key: await _ids(connection, "SELECT id FROM outbox.job WHERE idempotency_key LIKE %s ORDER BY id", f"{key}%")
        for key in ("dead-", "loose-", "overtaken", "done-", "waits-")
    }
    return Seeded(
        found["dead-"],
        found["loose-"],
        found["overtaken"][0],
        found["done-"][0],
        found["waits-"][0],
        binary,
        unrouted,
        backoff,
    )


async def _ids(connection: Connection, query: str, *parameters: object) -> list[int]:
    cursor = await connection.execute(query.encode(), parameters or None)
    return [row[0] for row in await cursor.fetchall()]
