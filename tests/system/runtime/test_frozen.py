"""A replica that is suspended for longer than its leases last."""

import asyncio
import signal

from aiohttp import web

from tests.support.installation import Installation
from tests.support.receiver import Arrival, Receiver
from tests.support.table import Connection, until, value
from tests.system.runtime.leases import DEADLINE_S, SHORT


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
