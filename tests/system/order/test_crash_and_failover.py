"""A PostgreSQL crash preserves in-flight jobs and their claims, but a failover can lose them."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
from aiohttp import web

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support.engine.crash import CrashingDatabase, crashable_postgres
from tests.support.engine.jobs import Jobs
from tests.support.environment import POOLER
from tests.support.installation import Installation, Replica
from tests.support.postgres import Postgres
from tests.support.queries import Connection, rows, until, value
from tests.support.receiver import Arrival, Receiver

pytestmark = [
    pytest.mark.linux,
    pytest.mark.skipif(bool(POOLER), reason="the pooler leads to the tests' shared server"),
]

TOKEN = "SELECT locked_by, claims FROM outbox.job WHERE id = %s"
# Resets a job to its state on a standby that was promoted before the claim was replicated.
LOSE_CLAIM = """
UPDATE outbox.job SET status = 'pending', attempts = 0, claims = 0, locked_by = NULL, locked_until = NULL WHERE id = %s
"""


class Held:
    """A handler that holds the first requests until they are released, and then responds with `statuses`."""

    def __init__(self) -> None:
        self.statuses = [204]
        self._released = [asyncio.Event(), asyncio.Event()]
        self._requests = 0

    def release(self, request: int) -> None:
        """Responds to the held request with this index (0 or 1)."""
        self._released[request].set()

    async def __call__(self, _arrival: Arrival) -> web.StreamResponse:
        request, self._requests = self._requests, self._requests + 1
        if request >= len(self.statuses):
            return web.Response(status=204)
        await self._released[request].wait()
        return web.Response(status=self.statuses[request])


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    """The server that crashes."""
    with crashable_postgres() as postgres:
        yield postgres


@pytest.fixture(scope="module")
async def migrated(server: Postgres) -> str:
    """A migrated database on the server that crashes."""
    dsn = server.create_database("crashing")
    await migrate(dsn)
    return dsn


@pytest.fixture
async def crashing(database: str) -> CrashingDatabase:
    """The emptied database, whose server can crash."""
    return CrashingDatabase(database)


@pytest.fixture
async def replica(
    sandbox: Sandbox, tmp_path: Path, crashing: CrashingDatabase, receiver: Receiver, held: Held
) -> AsyncIterator[Replica]:
    """A running replica that has finished its startup writes, and writes nothing more unless there are jobs."""
    del held
    installation = Installation(sandbox, tmp_path, crashing.dsn)
    # Disable heartbeats, whose commits would also flush the claim to disk. A crash loses the idle flag that enables
    # NOTIFY, so poll for jobs frequently.
    installation.heartbeat_s = 3600
    installation.configure({"shop": {"url": receiver.url()}}, replica={"idle_poll_s": 0.5}, retention={"sweep_s": 3600})
    replica = await installation.start()
    async with crashing.connect() as connection:
        await until(connection, "SELECT count(*) = 1 FROM outbox.sample")
        await until(connection, "SELECT last_value > 0 FROM outbox.idle")
    yield replica
    await installation.close()


@pytest.fixture
def held(receiver: Receiver) -> Held:
    """The receiver's handler, which holds requests until the test releases them."""
    receiver.responder = held = Held()
    return held


async def lose_claim_and_wait(connection: Connection, job: int, before: tuple[str, int]) -> tuple[str, int]:
    """Simulates the loss of a job's claim, waits until the job is claimed again, and returns the new fencing token."""
    await connection.execute(LOSE_CLAIM, [job])
    await until(connection, "SELECT status = 'running' FROM outbox.job WHERE id = %s", job)
    [after] = await rows(connection, TOKEN, job)
    assert after[1] == before[1], "no claim was lost"
    return after


async def deliver_marker_job(connection: Connection) -> int:
    """Delivers one additional job, and returns its id.

    By then, every job claimed earlier has been started, unless it has to wait.
    """
    quiet = await Jobs(connection).add(destination="shop")
    await until(connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", quiet)
    return quiet


@pytest.mark.parametrize("jobs", [1, 40], ids=["claim_fast", "claim"])
async def test_postgres_crash_loses_no_job_that_was_already_sent_to_the_receiver(
    crashing: CrashingDatabase, replica: Replica, receiver: Receiver, jobs: int
) -> None:
    """The producer commits with `synchronous_commit = off`, and the jobs have no entity key."""
    del replica
    crashed = asyncio.Event()

    async def after_the_crash(_arrival: Arrival) -> web.StreamResponse:
        await crashed.wait()
        return web.Response(status=204)

    receiver.responder = after_the_crash
    await crashing.pause_wal_writer()
    async with crashing.connect() as connection:
        await connection.execute("SET synchronous_commit = off")
        await Jobs(connection).add_many(jobs, destination="shop")
        arrivals = await receiver.wait_arrived(jobs)
    await crashing.crash()
    async with crashing.connect() as connection:
        kept = await rows(connection, "SELECT idempotency_key::text, status, claims FROM outbox.job")
        crashed.set()
        assert sorted(kept) == sorted((arrival.key, "running", 1) for arrival in arrivals)
        await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job")
    assert len(receiver.arrivals) == jobs


async def test_job_whose_claim_was_lost_is_not_resent_while_its_request_is_in_flight(
    crashing: CrashingDatabase, replica: Replica, receiver: Receiver, held: Held
) -> None:
    """The 2xx response to the original request settles the newer claim."""
    async with crashing.connect() as connection:
        job = await Jobs(connection).add(destination="shop")
        await receiver.wait_arrived(1)
        [before] = await rows(connection, TOKEN, job)
        after = await lose_claim_and_wait(connection, job, before)
        quiet = await deliver_marker_job(connection)
        assert [arrival.sequence for arrival in receiver.arrivals] == [job, quiet]
        held.release(0)
        await until(connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", job)
        assert await rows(connection, "SELECT attempts, claims FROM outbox.job WHERE id = %s", job) == [(1, 1)]
    assert [arrival.sequence for arrival in receiver.arrivals] == [job, quiet]
    assert after != before
    assert replica.logged("lease_lost") == []


async def test_failed_attempt_of_a_lost_claim_does_not_overwrite_the_jobs_newer_claim(
    crashing: CrashingDatabase, replica: Replica, receiver: Receiver, held: Held
) -> None:
    held.statuses = [500, 204]
    async with crashing.connect() as connection:
        job = await Jobs(connection).add(destination="shop")
        await receiver.wait_arrived(1)
        [before] = await rows(connection, TOKEN, job)
        await lose_claim_and_wait(connection, job, before)
        held.release(0)
        await receiver.wait_arrived(2)
        # By now the failure has been written or rejected.
        await deliver_marker_job(connection)
        held.release(1)
        await until(connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", job)
        assert await rows(connection, "SELECT attempts, claims FROM outbox.job WHERE id = %s", job) == [(1, 1)]
    assert [arrival.sequence for arrival in receiver.arrivals].count(job) == 2
    assert len(replica.logged("lease_lost", job=job, noticed_by="settle")) == 1


async def test_after_a_postgres_crash_the_entitys_next_job_waits_for_the_in_flight_request(
    crashing: CrashingDatabase, replica: Replica, receiver: Receiver, held: Held
) -> None:
    del replica
    await crashing.pause_wal_writer()
    async with crashing.connect() as connection:
        head, second = await Jobs(connection).add_many(2, "e", destination="shop")
        await receiver.wait_arrived(1)
        [before] = await rows(connection, TOKEN, head)
    await crashing.crash()
    async with crashing.connect() as connection:
        quiet = await deliver_marker_job(connection)
        assert [arrival.sequence for arrival in receiver.arrivals] == [head, quiet]
        assert await rows(connection, TOKEN, head) == [before]
        held.release(0)
        await until(connection, "SELECT count(*) = 3 FROM outbox.job WHERE status = 'done'")
        assert await value(connection, "SELECT sum(claims) FROM outbox.job") == 3
    assert [arrival.sequence for arrival in receiver.arrivals] == [head, quiet, second]


async def test_job_id_reused_after_a_failover_is_treated_as_a_different_job(
    crashing: CrashingDatabase, replica: Replica, receiver: Receiver, held: Held
) -> None:
    """The response for a job lost in the failover must not settle a new, unsent job that reuses its id."""
    del replica
    held.statuses = [204, 204]
    async with crashing.connect() as connection:
        lost = await Jobs(connection).add(destination="shop", idempotency_key="lost")
        await receiver.wait_arrived(1)
        await connection.execute("DELETE FROM outbox.job")
        await connection.execute("SELECT setval('outbox.job_id_seq', %s, false)", [lost])
        assert await Jobs(connection).add(destination="shop", idempotency_key="next") == lost
        arrivals = await receiver.wait_arrived(2)
        held.release(0)
        await receiver.wait_for(1)
        held.release(1)
        await until(connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", lost)
    assert [arrival.headers["Idempotency-Key"] for arrival in arrivals] == ["lost", "next"]
