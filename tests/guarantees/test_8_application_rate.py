"""Guarantee 8: no commit throttling.

With a commit latency of 2 to 20 ms, 2 to 64 producers keep at least 80% of the commit rate that they have without
NOTIFY. Producers wait for the relay's locks only within documented bounds.

These tests cover the mechanism: replicas clear the idle flag, which turns NOTIFY off, while NOTIFY would serialize slow
commits. Commit rates and lock waits depend on timing, so tests/stress measures them.
"""

import asyncio
import contextlib
import itertools

import pytest

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.engine.fleet.store import FleetStore
from relay.model.served import ServedDestinations
from tests.support.configuration import named_databases
from tests.support.databases import connected, run
from tests.support.environment import POOLER, new_sandbox
from tests.support.pooler import pgbouncer
from tests.support.ports import free_port
from tests.support.postgres import Postgres
from tests.support.queries import until, value

pytestmark = pytest.mark.skipif(bool(POOLER), reason="the pooler leads to another server")

IDLE_FLAG_SET = "SELECT pg_sequence_last_value('outbox.idle') > 0"
IDLE_FLAG_CLEAR = "SELECT pg_sequence_last_value('outbox.idle') = 0"
INSERT = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"
OTHERS = [f"shop{number}" for number in range(7)]
COMMIT_S = 0.02
RARE_POLLS = {"idle_poll_s": 600}


@pytest.fixture(scope="module")
async def slow():
    """The DSNs of 8 databases on a server with 20 ms commits, where NOTIFY allows only 50 commits per second."""
    options = {"commit_delay": f"{1e6 * COMMIT_S:.0f}", "commit_siblings": "0"}
    with new_sandbox() as sandbox, Postgres(sandbox, options=options, tcp=True) as postgres:
        north = postgres.create_database("north")
        await migrate(north)
        yield {"north": north} | {name: postgres.create_database(name, template="north") for name in OTHERS}


@pytest.fixture
async def north(slow, installation):
    """A connection to the installation's database. Resets the jobs, replicas and idle flag of every database."""
    installation.dsn = slow["north"]
    for dsn in slow.values():
        await run(dsn, "TRUNCATE outbox.job, outbox.replica; SELECT setval('outbox.idle', 0)")
    async with connected(slow["north"]) as connection:
        yield connection


@contextlib.asynccontextmanager
async def producing(*dsns):
    """Commits jobs continuously in the background, one at a time and round-robin across the databases."""
    stop = asyncio.Event()

    async def produce():
        async with contextlib.AsyncExitStack() as stack:
            producers = itertools.cycle([await stack.enter_async_context(connected(dsn)) for dsn in dsns])
            while not stop.is_set():
                await next(producers).execute(INSERT)

    task = asyncio.create_task(produce())
    try:
        yield
    finally:
        stop.set()
        await task


async def start_on_all(installation, receiver, dsns):
    installation.configure({"shop": {"url": receiver.url()}}, databases=named_databases(dsns))
    await installation.start()
    for dsn in dsns.values():
        async with connected(dsn) as connection:
            await until(connection, IDLE_FLAG_SET)


async def count_quick_measurements(dsn, connection):
    """Returns how many of 20 heartbeats measure less than half of the real commit latency.

    Each heartbeat starts at a different offset into a WAL flush.
    """
    shares = []
    async with Database(dsn, name="measuring") as database:
        fleet = FleetStore(database, ServedDestinations(), name="one")
        for step in range(20):
            await connection.execute("SELECT pg_sleep(%s)", [COMMIT_S * step / 20])
            await fleet.heartbeat({}, idle=False, time_commit=True)
            shares.append(fleet.commit_latency.seconds / COMMIT_S)
    return sum(share < 0.5 for share in shares)


async def test_heartbeat_detects_slow_commits_even_when_it_joins_a_group_commit(slow, north):
    async with producing(slow["shop0"]):
        # Allow one fast measurement: the WAL writer ignores commit_delay, so a commit is occasionally fast.
        assert await count_quick_measurements(slow["north"], north) <= 1


@pytest.mark.needs("pgbouncer")
async def test_heartbeat_detects_slow_commits_through_a_pooler_with_synchronous_commit_off(slow, north, sandbox):
    await north.execute("ALTER DATABASE north SET synchronous_commit = off")
    try:
        with pgbouncer(sandbox, slow["north"]) as pooled:
            async with producing(slow["shop0"]):
                assert await count_quick_measurements(pooled, north) <= 1
    finally:
        await north.execute("ALTER DATABASE north RESET synchronous_commit")


async def test_notify_is_turned_off_under_heavy_inserts_and_back_on_afterward(installation, north, receiver):
    installation.configure({"shop": {"url": receiver.url()}})
    await installation.start_two()
    await until(north, IDLE_FLAG_SET)
    async with producing(installation.dsn):
        await until(north, IDLE_FLAG_CLEAR)
    await until(north, IDLE_FLAG_SET)
    await north.execute("LISTEN outbox")
    await run(installation.dsn, INSERT)
    assert [each.payload async for each in north.notifies(timeout=30, stop_after=1)] == ["shop"]


async def test_heavy_inserts_turn_notify_off_even_if_no_replica_serves_their_destination(installation, north):
    installation.configure({"mail": {"url": f"http://127.0.0.1:{free_port()}/"}})
    await installation.start()
    await until(north, IDLE_FLAG_SET)
    async with producing(installation.dsn):
        await until(north, IDLE_FLAG_CLEAR)


async def test_combined_load_of_other_databases_on_the_server_turns_notify_off(installation, slow, north, receiver):
    await start_on_all(installation, receiver, slow)
    async with producing(*(slow[name] for name in OTHERS)):
        await until(north, IDLE_FLAG_CLEAR)


async def test_single_busy_database_does_not_turn_notify_off_in_a_quiet_database(installation, slow, north, receiver):
    await start_on_all(installation, receiver, {name: slow[name] for name in ("north", "shop0")})
    async with connected(slow["shop0"]) as busy, producing(slow["shop0"]):
        await until(busy, IDLE_FLAG_CLEAR)
        await until(busy, "SELECT count(*) > 100 FROM outbox.job")
        assert await value(north, IDLE_FLAG_SET)


async def test_replica_falls_back_to_polling_when_another_replica_turns_notify_off(installation, north, receiver):
    installation.configure({"shop": {"url": receiver.url()}}, replica=RARE_POLLS)
    await installation.start()
    await until(north, IDLE_FLAG_SET)
    await north.execute("NOTIFY outbox, 'flag lowered'")
    await until(north, IDLE_FLAG_CLEAR)
    await north.execute(INSERT)
    await receiver.wait_for(1)


@pytest.mark.needs("pgbouncer")
async def test_replica_that_listens_through_a_transaction_pooler_leaves_notify_off(
    installation, north, receiver, sandbox
):
    with pgbouncer(sandbox, installation.dsn) as pooled:
        installation.configure({"shop": {"url": receiver.url()}}, database={"listen_dsn": pooled})
        replica = await installation.start()
        await replica.event("listen_hears_nothing")
        await north.execute(INSERT)
        await receiver.wait_for(1)
        assert await value(north, IDLE_FLAG_CLEAR)
        assert await replica.stop() == 0
