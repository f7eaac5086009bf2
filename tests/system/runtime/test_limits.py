"""Per-destination limits: concurrency, the share of slots for retries, the rate, and slow start after an outage."""

import asyncio
import time

import pytest
from aiohttp import web

from tests.support.installation import Installation
from tests.support.modes import Mode
from tests.support.queries import Connection, until, value
from tests.support.receiver import Arrival, Receiver, accept, status

INSERT = "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', %s, '{}' FROM generate_series(1, %s)"
RETRIES = 3_000


async def refuse_retries(arrival: Arrival) -> web.StreamResponse:
    """Accepts first attempts and rejects retries."""
    return web.Response(status=204 if arrival.headers["Relay-Attempt"] == "1" else 400)


async def retry_all(connection: Connection) -> None:
    """Inserts RETRIES jobs that failed once and are due."""
    await connection.execute("SET session_replication_role = replica")
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, run_at, attempts, claims)"
        " SELECT 't', 'shop', '{}', now() - interval '1 hour', 1, 1 FROM generate_series(1, %s)",
        (RETRIES,),
    )
    await connection.execute("SET session_replication_role = origin")


@pytest.mark.parametrize(
    "limit", [{"max_in_flight": 4}, {"max_in_flight": 1}, {"max_in_flight": 4, "rate_per_s": 40}], ids=str
)
async def test_thousands_of_due_retries_hardly_delay_a_new_job(
    installation: Installation, connection: Connection, receiver: Receiver, limit: dict[str, int]
) -> None:
    """This would fail if jobs were claimed strictly in order of due time, because new jobs would then come last."""
    receiver.responder = refuse_retries
    endless = {"max_attempts": 1000, "base_s": 0.05, "cap_s": 0.05}
    installation.configure({"shop": {"url": receiver.url(), "retry": endless, **limit}})
    await retry_all(connection)
    await installation.start()
    await receiver.wait_for(20)
    for _ in range(5):
        new = await value(connection, INSERT + " RETURNING id", "shop", 1)
        before = len(receiver.arrivals)
        await until(connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", new)
        # The job can arrive before the INSERT returns, in which case `place` is negative.
        place = [each.sequence for each in receiver.arrivals].index(new) - before
        assert place < RETRIES / 20


async def test_concurrency_ramps_up_gradually_after_an_outage(
    installation: Installation, connection: Connection, receiver: Receiver, mode: Mode
) -> None:
    receiver.responder = status(503)
    soon = {"max_attempts": 1000, "base_s": 0.05, "cap_s": 0.05}
    installation.configure({"shop": {"url": receiver.url(), "max_in_flight": 32, "retry": soon}})
    await installation.start()
    await connection.execute(INSERT, ("shop", 300))
    await receiver.wait_for(10)
    # No requests are in flight while the breaker is open.
    await until(
        connection, "SELECT count(*) FILTER (WHERE status = 'running') = 0 AND max(attempts) > 0 FROM outbox.job"
    )
    await mode.wait_until_asleep()
    open_now = completed = most = 0
    together: list[tuple[int, int]] = []
    full = asyncio.Event()

    async def count(_arrival: Arrival) -> web.StreamResponse:
        nonlocal open_now, completed, most
        open_now += 1
        most = max(most, open_now)
        together.append((open_now, completed))
        if open_now == 32:
            full.set()
        # By now the concurrency limit is back at 32, but a slow replica reaches it only if the responses are held back.
        if completed >= 100:
            await full.wait()
        # A short delay makes requests that arrive together overlap.
        await asyncio.sleep(0.02)
        open_now -= 1
        completed += 1
        return web.Response(status=204)

    receiver.responder = count
    await until(connection, "SELECT count(*) = 300 FROM outbox.job WHERE status = 'done'")
    assert [each for each in together if each[0] > each[1] + 1] == []
    assert most == 32


@pytest.mark.usefixtures("mode")
async def test_max_in_flight_applies_per_replica(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    advance = asyncio.Event()

    async def wait(arrival: Arrival) -> web.StreamResponse:
        await advance.wait()
        return await accept(arrival)

    receiver.responder = wait
    installation.configure({"shop": {"url": receiver.url(), "max_in_flight": 3}})
    await installation.start_two()
    await connection.execute(INSERT, ("shop", 50))
    await receiver.wait_arrived(6)
    # Both replicas have filled their slots, so no more requests can arrive.
    assert await value(connection, "SELECT count(*) FROM outbox.job WHERE status = 'running'") == 6
    advance.set()
    await until(connection, "SELECT count(*) = 50 FROM outbox.job WHERE status = 'done'")


async def test_rate_limit_is_enforced_even_if_the_database_sleeps_between_requests(
    installation: Installation, connection: Connection, receiver: Receiver, mode: Mode
) -> None:
    installation.configure({"shop": {"url": receiver.url(), "rate_per_s": 1}})
    await installation.start()
    began_s = time.monotonic()
    await connection.execute(INSERT, ("shop", 3))
    await receiver.wait_for(1)
    await mode.wait_until_asleep()
    arrivals = await receiver.wait_for(3)
    # A busy machine can only lower the rate.
    assert len(arrivals) <= 1 + (arrivals[-1].started - began_s)
