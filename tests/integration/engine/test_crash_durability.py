"""Which of a replica's commits survive a PostgreSQL crash."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

import pytest

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.engine.vacuum.watermarks import read_sessions
from tests.support.engine.crash import CrashingDatabase, crashable_postgres
from tests.support.engine.jobs import LEASE_S, Jobs, claim, done
from tests.support.engine.store import Store
from tests.support.environment import POOLER
from tests.support.postgres import Postgres
from tests.support.queries import Connection

pytestmark = [
    pytest.mark.linux,
    pytest.mark.skipif(bool(POOLER), reason="the pooler leads to the tests' shared server"),
]

PREPARED_AFTER = 6
Crash = Callable[[Callable[[Jobs], Awaitable[None]]], Awaitable[list[str]]]


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    """A dedicated PostgreSQL server that the tests can crash."""
    with crashable_postgres() as postgres:
        yield postgres


@pytest.fixture(scope="module")
async def migrated(server: Postgres) -> str:
    """The DSN of a migrated database on the crashable server."""
    dsn = server.create_database("crashing")
    await migrate(dsn)
    return dsn


@pytest.fixture
async def store(database: str) -> AsyncIterator[Store]:
    """A store that has claimed often enough for the claim to be a prepared statement."""
    async with Database(database, name="first", pool_size=1) as connections:
        store = Store(connections, locked_by="first", lease_s=LEASE_S)
        for _ in range(PREPARED_AFTER):
            await claim(store)
        yield store


@pytest.fixture
def crash(database: str, connection: Connection) -> Crash:
    """A function that runs `work` with the WAL writer paused, crashes the server and returns the job statuses."""

    async def crash(work: Callable[[Jobs], Awaitable[None]]) -> list[str]:
        crashing = CrashingDatabase(database)
        await crashing.pause_wal_writer()
        await work(Jobs(connection))
        await crashing.crash()
        async with crashing.connect() as survivor:
            return await Jobs(survivor).statuses()

    return crash


@pytest.mark.parametrize("short", [False, True])
async def test_claims_survive_a_database_crash(store: Store, crash: Crash, short: bool) -> None:  # noqa: FBT001 - a case
    async def work(jobs: Jobs) -> None:
        await jobs.add("e", destination="a")
        await jobs.add(destination="b")
        for name in ("a", "b"):
            await (store.claim_fast(name, batch_size=1) if short else claim(store, name))
        assert await jobs.statuses() == ["running", "running"]

    assert await crash(work) == ["running", "running"]


async def test_database_crash_changes_the_epoch_that_validates_saved_index_positions(
    database: str, crash: Crash
) -> None:
    async def era() -> str | None:
        async with Database(database, name="marks") as connections, connections.transaction() as transaction:
            return (await read_sessions(transaction)).era

    before = await era()
    assert await era() == before
    await crash(lambda jobs: jobs.change(0, "priority = 1"))
    assert await era() not in (before, None)


async def test_claim_that_starts_no_job_commits_asynchronously(store: Store, crash: Crash) -> None:

    async def work(jobs: Jobs) -> None:
        await jobs.add("e")
        await jobs.connection.execute("UPDATE outbox.job SET run_at = now() + interval '1 hour'")
        await jobs.add("e")
        assert await claim(store) == []
        assert await jobs.statuses() == ["pending", "blocked"]

    assert await crash(work) == ["pending", "pending"]


async def test_jobs_started_by_a_settle_and_lease_renewals_survive_a_crash(store: Store, crash: Crash) -> None:
    async def work(jobs: Jobs) -> None:
        head, _ = await jobs.add_many(2, "e")
        free = await jobs.add(destination="b")
        [running] = await claim(store)
        assert running.id == head
        await store.settle([done(running, chain=True)])
        [other] = await claim(store, "b")
        assert await store.renew([other.token]) == ({free}, set())

    assert await crash(work) == ["done", "running", "running"]
