"""A destination gets no requests while it is paused, its circuit breaker is open, or a Retry-After applies."""

from aiohttp import web

from tests.support.installation import NO_EARLY_TRIES, Installation
from tests.support.queries import Connection, rows, until
from tests.support.receiver import Arrival, Receiver

JOBS = 30
INSERT = (
    "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
    " SELECT 't', d, 'e' || n, '{}' FROM generate_series(1, %s) n, unnest('{paused,broken,busy,fine}'::text[]) d"
)
SPENT = "SELECT destination, sum(attempts), count(*) FILTER (WHERE attempts > 0) FROM outbox.job GROUP BY 1"


async def respond(arrival: Arrival) -> web.StreamResponse:
    """Returns 429 with Retry-After for /busy, 500 for /broken, and otherwise 204."""
    if arrival.path == "/busy":
        return web.Response(status=429, headers={"Retry-After": "600"})
    return web.Response(status=500 if arrival.path == "/broken" else 204)


async def test_pause_open_breaker_and_retry_after_header_each_stop_deliveries_and_use_no_attempts(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    receiver.responder = respond
    # Failed jobs are not retried within this test.
    installation.configure(
        {
            name: {
                "url": receiver.url(f"/{name}"),
                "max_in_flight": slots,
                "retry": {"base_s": 600, "cap_s": 600, **NO_EARLY_TRIES},
            }
            for name, slots in {"paused": 10, "broken": 10, "busy": 1, "fine": 10}.items()
        }
    )
    await connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('paused', now(), 'maintenance')"
    )
    await connection.execute(INSERT, (JOBS,))
    replica = await installation.start()
    await until(connection, "SELECT count(*) = %s FROM outbox.job WHERE status = 'done' AND attempts = 1", JOBS)
    await until(
        connection,
        "SELECT bool_and(status = 'pending') AND sum(attempts) >= 11"
        "  FROM outbox.job WHERE destination IN ('broken', 'busy')",
    )
    assert await replica.stop() == 0
    spent = {name: (total, charged) for name, total, charged in await rows(connection, SPENT)}
    sent = {name: sum(arrival.path == f"/{name}" for arrival in receiver.arrivals) for name in spent}
    # Each request uses exactly one attempt, and jobs that were not sent use none.
    assert spent == {name: (number, number) for name, number in sent.items()}
    assert (sent["paused"], sent["busy"], sent["fine"]) == (0, 1, JOBS)
    # Ten consecutive failures open the breaker, and a few more requests may already be in flight. Probes and trial
    # requests continue while the replica runs, so count requests only up to 1 s after the tenth.
    started_s = [arrival.started for arrival in receiver.arrivals if arrival.path == "/broken"]
    assert len(started_s) >= 10
    assert sum(each < started_s[9] + 1 for each in started_s) < JOBS
