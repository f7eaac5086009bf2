"""A crash of PostgreSQL loses nothing of a job whose request is still open, but a failover can."""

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
# What a standby has that took over before the claim reached it.
LOSE_CLAIM = """
UPDATE outbox.job SET status = 'pending', attempts = 0, claims = 0, locked_by = NULL, locked_until = NULL WHERE id = %s
"""


class Held:
    """A receiver that holds its first requests until they are released, and answers them with `statuses`."""

    def __init__(self) -> None:
        self.statuses = [204]
        self._released = [asyncio.Event(), asyncio.Event()]
        self._requests = 0

    def release(self, request: int) -> None:
        """Answers this request now: 0 or 1."""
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
    """A migrated database of that server."""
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
    """A replica process that no longer writes anything unless there are jobs."""
    del held
    installation = Installation(sandbox, tmp_path, crashing.dsn)
    # A heartbeat's commit would write the claim to the disk too. Polls find the jobs once the idle flag is lost.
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
    """The behaviour of the receiver."""
    receiver.answer = held = Held()
    return held


async def claimed_anew(connection: Connection, job: int, before: tuple[str, int]) -> tuple[str, int]:
    """Loses a job's claim, and waits until it runs again. Returns its fencing token."""
    await connection.execute(LOSE_CLAIM, [job])
    await until(connection, "SELECT status = 'running' FROM outbox.job WHERE id = %s", job)
    [after] = await rows(connection, TOKEN, job)
    assert after[1] == before[1], "no claim was lost"
    return after


async def pass_by(connection: Connection) -> int:
    """Delivers one more job. By then every job that was claimed earlier has been started, unless it has to wait."""
    quiet = await Jobs(connection).add(destination="shop")
    await until(connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", quiet)
    return quiet


@pytest.mark.parametrize("jobs", [1, 40], ids=["claim_fast", "claim"])
async def test_a_crash_loses_no_event_that_a_receiver_has_seen(
    crashing: CrashingDatabase, replica: Replica, receiver: Receiver, jobs: int
) -> None:
    """The producer's commit does not wait for the disk, and the jobs have no entity key."""
    del replica
    crashed = asyncio.Event()

    async def after_the_crash(_arrival: Arrival) -> web.StreamResponse:
        await crashed.wait()
        return web.Response(status=204)

    receiver.answer = after_the_crash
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


async def test_a_job_with_a_lost_claim_is_not_sent_twice_at_once(
    crashing: CrashingDatabase, replica: Replica, receiver: Receiver, held: Held
) -> None:
    """The 2xx of the open request settles the newer claim."""
    async with crashing.connect() as connection:
        job = await Jobs(connection).add(destination="shop")
        await receiver.wait_arrived(1)
        [before] = await rows(connection, TOKEN, job)
        after = await claimed_anew(connection, job, before)
        quiet = await pass_by(connection)
        assert [arrival.sequence for arrival in receiver.arrivals] == [job, quiet]
        held.release(0)
        await until(connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", job)
        assert await rows(connection, "SELECT attempts, claims FROM outbox.job WHERE id = %s", job) == [(1, 1)]
    assert [arrival.sequence for arrival in receiver.arrivals] == [job, quiet]
    assert after != before
    assert replica.logged("lease_lost") == []


async def test_the_outcome_of_a_lost_claim_does_not_settle_a_newer_one(
    crashing: CrashingDatabase, replica: Replica, receiver: Receiver, held: Held
) -> None:
    held.statuses = [500, 204]
    async with crashing.connect() as connection:
        job = await Jobs(connection).add(destination="shop")
        await receiver.wait_arrived(1)
        [before] = await rows(connection, TOKEN, job)
        await claimed_anew(connection, job, before)
        held.release(0)
        await receiver.wait_arrived(2)
        # By now the failure has been written or rejected.
        await pass_by(connection)
        held.release(1)
        await until(connection, "SELECT status = 'done' FROM outbox.job WHERE id = %s", job)
        assert await rows(connection, "SELECT attempts, claims FROM outbox.job WHERE id = %s", job) == [(1, 1)]
    assert [arrival.sequence for arrival in receiver.arrivals].count(job) == 2
    assert len(replica.logged("lease_lost", job=job, noticed_by="settle")) == 1


async def test_after_a_crash_no_next_job_starts_beside_an_open_request(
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
        quiet = await pass_by(connection)
        assert [arrival.sequence for arrival in receiver.arrivals] == [head, quiet]
        assert await rows(connection, TOKEN, head) == [before]
        held.release(0)
        await until(connection, "SELECT count(*) = 3 FROM outbox.job WHERE status = 'done'")
        assert await value(connection, "SELECT sum(claims) FROM outbox.job") == 3
    assert [arrival.sequence for arrival in receiver.arrivals] == [head, quiet, second]


async def test_a_reused_id_after_a_failover_is_another_job(
    crashing: CrashingDatabase, replica: Replica, receiver: Receiver, held: Held
) -> None:
    """The response to a job that the database lost must not settle the next job with its id, which was never sent."""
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
