"""A replica that is frozen by SIGSTOP until its leases expire."""

import asyncio
import signal

from aiohttp import web

from tests.support.installation import Installation
from tests.support.queries import Connection, until, value
from tests.support.receiver import Arrival, Receiver
from tests.support.waiting import eventually
from tests.system.runtime.leases import DEADLINE_S, SHORT_LEASE

# Returns the claim number of job 1, but only if the job is running and every other session is idle.
UNLOCKED_CLAIM = """
    SELECT max(claims) FROM outbox.job
     WHERE id = 1 AND status = 'running'
       AND NOT EXISTS (SELECT FROM pg_stat_activity
                        WHERE datname = current_database() AND backend_type = 'client backend'
                          AND pid <> pg_backend_pid() AND state <> 'idle')
"""


async def suspend_between_transactions(replica, connection):
    """Suspends the replica while it runs job 1 but has no open transaction. Returns the job's claim number.

    A replica that is suspended during a lease renewal keeps the row locked, and a locked job is not reclaimed. On a
    slow machine, the first attempt may have timed out already, so the claim number is not always 1.
    """

    async def attempt():
        replica.signal(signal.SIGSTOP)
        if not (claim := await value(connection, UNLOCKED_CLAIM)):
            replica.signal(signal.SIGCONT)
        return claim

    return await eventually(attempt)


async def test_frozen_replica_cannot_settle_a_job_after_losing_its_lease(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    # Only the replica that gets suspended needs a short lease, which requires a short deadline.
    installation.configure_one(
        "suspended",
        {"shop": {"url": receiver.url("/suspended")}},
        replica=SHORT_LEASE,
        defaults={"deadline_s": DEADLINE_S},
    )
    installation.configure({"shop": {"url": receiver.url("/other")}})
    may_respond = {"/suspended": asyncio.Event(), "/other": asyncio.Event()}

    async def hold(arrival: Arrival) -> web.StreamResponse:
        await may_respond[arrival.path].wait()
        return web.Response(status=204)

    receiver.responder = hold
    suspended = await installation.start("suspended")
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
        " SELECT 't', 'shop', 'entity', '{}' FROM generate_series(1, 2)"
    )
    await receiver.wait_arrived(1)
    claim = await suspend_between_transactions(suspended, connection)
    may_respond["/suspended"].set()
    other = await installation.start("other")
    await other.event("job_reclaimed", job=1, status="pending")
    await eventually(lambda: any(arrival.path == "/other" for arrival in receiver.arrivals))
    suspended.signal(signal.SIGCONT)
    lost = await suspended.event("lease_lost", job=1, claims=claim)
    assert lost["noticed_by"] in {"settle", "renew"}
    # After a graceful shutdown, the replica has tried to write every outcome.
    assert await suspended.stop() == 0

    # The other replica's attempt is still running, so the lane's next job has not started.
    assert {arrival.sequence for arrival in receiver.arrivals} == {1}
    assert await value(connection, "SELECT status FROM outbox.job WHERE id = 1") == "running"
    may_respond["/other"].set()
    await until(connection, "SELECT count(*) = 2 FROM outbox.job WHERE status = 'done'")
    [next_job] = [arrival for arrival in receiver.arrivals if arrival.sequence == 2]
    assert next_job is receiver.arrivals[-1]
