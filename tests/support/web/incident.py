"""Seeds an incident in which `billing` returns 500 for `order.paid` for 7 minutes, with the default retry policy."""

from tests.support.queries import SMALL_IDS_SQL, Connection

TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
#: The failed requests for the payment of order-42, as (seconds since the start, Relay-Attempt header).
FAILURES = ((0, 1), (5, 2), (15, 3), (25, 3), (35, 4), (47, 4), (62, 4), (83, 4), (105, 4), (140, 5), (187, 5))
FAILURES += ((242, 5), (297, 5), (352, 5))
_NEXT_S, _PLANNED_S, _DURING_S, _AFTER_S = 407, 425, 360, 900

_SETUP = """
INSERT INTO outbox.destination (name, topics) VALUES
    ('billing', '{order.*,ticket.*}'), ('search', '{order.*}'), ('shipping', '{order.paid}');
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, state)
VALUES ('relay-0-5e1f00d5', '1.12.0', now() - interval '1 d', now(), '{billing,search,shipping}', '{}');
SELECT outbox.schedule('order.reminder', 'order-42', now() + interval '2 d', '{}', 'order-42');
"""
_JOB = """
INSERT INTO outbox.job (destination, topic, entity_key, payload, status, holds_lane, attempts, claims, created_at,
                        run_at, finished_at, locked_by, planned_at, traceparent)
SELECT %(destination)s, %(topic)s, %(key)s, '{"order_id": 42, "total": "19.99"}', %(status)s, %(status)s <> 'done',
       %(attempts)s, %(claims)s, b.at + %(created_s)s * interval '1 s', b.at + %(run_s)s * interval '1 s',
       CASE WHEN %(status)s = 'done' THEN b.at + (%(run_s)s + 0.018) * interval '1 s' END,
       CASE WHEN %(status)s = 'done' THEN '204' END, b.at + %(planned_s)s::float8 * interval '1 s',
       '00-' || %(trace_id)s || '-00f067aa0ba902b7-01'
  FROM (SELECT %(began)s::timestamptz AS at) b
RETURNING id
"""
_FAILURES = """
INSERT INTO outbox.attempt (job_id, claim, attempt, failed_at, replica, error_class, detail, status, duration_s,
                            response, trace_id)
SELECT %(id)s, f.claim, f.attempt, %(began)s::timestamptz + (f.at_s + 0.035) * interval '1 s', 'relay-0-5e1f00d5',
       'status', '500 Internal Server Error', 500, 0.03,
       convert_to('{"error": "relation \\"payments_2027\\" does not exist", "where": "ledger.book_payment"}', 'UTF8'),
       %(trace_id)s
  FROM unnest(%(at_s)s::float8[], %(attempts)s::integer[]) WITH ORDINALITY AS f (at_s, attempt, claim)
"""
_PAUSE = """
INSERT INTO outbox.operation (at, actor, verb, destination, detail) VALUES
    (%(began)s::timestamptz - interval '1 min', 'ada', 'pause', 'shipping', '{"why": "their maintenance"}'),
    (%(began)s::timestamptz + interval '90 s', 'ada', 'resume', 'shipping', '{}')
"""


async def record_incident(connection: Connection, *, repaired: bool, others: int = 0) -> dict[str, int]:
    """Fills an empty outbox with order-42 and `others` more failing orders. Returns order-42's `billing` ids by topic.

    The seeded replica row expires after `HEARTBEAT_TTL_S` unless the test uses `keep_replicas_alive`.
    """
    await connection.execute(SMALL_IDS_SQL)
    await connection.execute(_SETUP)
    ago = await connection.execute("SELECT now() - %s * interval '1 s'", (_AFTER_S if repaired else _DURING_S,))
    [(began,)] = await ago.fetchall()
    await connection.execute(_PAUSE, {"began": began})
    common = {"began": began, "trace_id": TRACE_ID}

    async def job(destination: str, topic: str, key: str, created_s: float, **state: object) -> int:
        usual = {"status": "done", "attempts": 1, "claims": 1, "run_s": created_s + 0.004, "planned_s": None}
        own = {"destination": destination, "topic": topic, "key": key, "created_s": created_s}
        [(job_id,)] = await (await connection.execute(_JOB, {**common, **usual, **own, **state})).fetchall()
        return int(job_id)

    async def payment(key: str) -> int:
        done = {"attempts": 5, "claims": len(FAILURES) + 1}
        waiting = {"status": "pending", "attempts": 4, "claims": len(FAILURES), "planned_s": _PLANNED_S}
        job_id = await job("billing", "order.paid", key, 0, run_s=_NEXT_S, **(done if repaired else waiting))
        at_s, attempts = map(list, zip(*FAILURES, strict=True))
        await connection.execute(_FAILURES, {**common, "id": job_id, "at_s": at_s, "attempts": attempts})
        return job_id

    async def behind(topic: str, key: str, created_s: float, place: int) -> int:
        blocked = {"status": "blocked", "attempts": 0, "claims": 0}
        return await job("billing", topic, key, created_s, **{"run_s": _NEXT_S + 0.02 * place} if repaired else blocked)

    ids = {"order.created": await job("billing", "order.created", "order-42", -40)}
    await job("search", "order.created", "order-42", -40)
    ids["order.paid"] = await payment("order-42")
    await job("search", "order.paid", "order-42", 0)
    await job("shipping", "order.paid", "order-42", 0, run_s=90.1)
    ids["ticket.issued"] = await behind("ticket.issued", "order-42", 9, 1)
    ids["order.shipped"] = await behind("order.shipped", "order-42", 160, 2)
    await job("search", "order.shipped", "order-42", 160)
    for number in range(others):
        await payment(key := f"order-{100 + number}")
        if number % 7:
            await behind("ticket.issued", key, 9, 1)
    await job("billing", "order.created", "order-7", _DURING_S - 2)
    await connection.execute("UPDATE outbox.job SET scheduled_at = NULL")
    await connection.execute(
        "INSERT INTO outbox.last_delivery (destination, sent_at, bad_jobs)"
        " SELECT destination, max(run_at), '{}' FROM outbox.job WHERE status = 'done' GROUP BY 1"
    )
    return ids
