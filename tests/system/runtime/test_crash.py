"""A replica that is killed, and one that is suspended for longer than its leases last."""

import asyncio
import signal
from collections import Counter

from aiohttp import web

from tests.support.installation import Installation
from tests.support.receiver import Arrival, Receiver, accept
from tests.support.table import Connection, rows, until, value

# The shortest lease that this deadline allows.
DEADLINE_S = 3
SHORT = {"lease_s": 8.5, "drain_s": 8.5, "termination_grace_s": 20, "poll_s": 0.5}
SLOTS = 8


async def never(_arrival: Arrival) -> web.StreamResponse:
    await asyncio.Event().wait()
    raise AssertionError("the event is never set")


async def test_another_replica_delivers_the_jobs_of_a_killed_one(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url(), "max_in_flight": SLOTS}})
    receiver.answer = never
    killed = await installation.start("killed")
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
        " SELECT 't', 'shop', 'entity-' || n %% 10, '{}' FROM generate_series(1, 30) n",
        (),
    )
    in_flight = {arrival.sequence for arrival in await receiver.wait_arrived(SLOTS)}
    killed.signal(signal.SIGKILL)
    assert await killed.ended() == -signal.SIGKILL
    running = {row[0] for row in await rows(connection, "SELECT id FROM outbox.job WHERE status = 'running'")}
    assert running == in_flight

    await connection.execute("UPDATE outbox.job SET locked_until = now() WHERE status = 'running'")
    receiver.answer = accept
    other = await installation.start("other")
    await until(connection, "SELECT count(*) = 30 FROM outbox.job WHERE status = 'done'")
    reclaimed = other.logged("job_reclaimed")
    assert {each["job"] for each in reclaimed} == running
    assert {each["locked_by"].rpartition("-")[0] for each in reclaimed} == {"killed"}
    # Only the jobs in flight are sent twice, and never more often. Their unfinished attempt is charged.
    times = Counter(arrival.sequence for arrival in receiver.arrivals)
    assert {sequence for sequence, number in times.items() if number == 2} == in_flight
    assert set(times.values()) == {1, 2}
    charged = await rows(connection, "SELECT id FROM outbox.job WHERE attempts = 2 AND claims = 2")
    assert {row[0] for row in charged} == in_flight
    assert await rows(connection, "SELECT DISTINCT error_class FROM outbox.attempt") == [("lease_expired",)]
    keys = {(arrival.sequence, arrival.key, arrival.body) for arrival in receiver.arrivals}
    assert len(keys) == 30


async def test_a_suspended_replica_cannot_write_its_late_outcome(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, replica=SHORT, defaults={"deadline_s": DEADLINE_S})
    first_answer, second_answer = asyncio.Event(), asyncio.Event()

    async def hold(arrival: Arrival) -> web.StreamResponse:
        if arrival.sequence == 1:
            await (first_answer if arrival.headers["Relay-Attempt"] == "1" else second_answer).wait()
        return web.Response(status=204)

    receiver.answer = hold
    suspended = await installation.start("suspended")
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
        " SELECT 't', 'shop', 'entity', '{}' FROM generate_series(1, 2)"
    )
    await receiver.wait_arrived(1)
    suspended.signal(signal.SIGSTOP)
    first_answer.set()
    # Only the first replica needs a short lease, and so a short deadline.
    installation.configure({"shop": {"url": receiver.url()}})
    other = await installation.start("other")
    await other.event("job_reclaimed", job=1, status="pending")
    await receiver.wait_arrived(2)
    suspended.signal(signal.SIGCONT)
    lost = await suspended.event("lease_lost", job=1, claims=1)
    assert lost["noticed_by"] in {"settle", "renew"}

    # The second attempt is still running, so the lane's next job has not started.
    assert {arrival.sequence for arrival in receiver.arrivals} == {1}
    assert await value(connection, "SELECT status <> 'done' FROM outbox.job WHERE id = 1")
    second_answer.set()
    await until(connection, "SELECT count(*) = 2 FROM outbox.job WHERE status = 'done'")
    [next_job] = [arrival for arrival in receiver.arrivals if arrival.sequence == 2]
    assert next_job is receiver.arrivals[-1]
