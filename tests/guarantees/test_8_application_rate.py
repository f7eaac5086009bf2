"""8. Your application keeps its rate.

With commits of 2 to 20 ms, 2 to 64 producers keep at least 0.8 of the rate that they have without NOTIFY. They wait for
the relay's locks only within stated bounds.

These tests show the means: replicas switch NOTIFY off while it would make slow commits wait for each other. The rates
and the waits are times, so tests/stress measures them.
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

RAISED = "SELECT pg_sequence_last_value('outbox.idle') > 0"
LOWERED = "SELECT pg_sequence_last_value('outbox.idle') = 0"
INSERT = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"
OTHERS = [f"shop{number}" for number in range(7)]
COMMIT_S = 0.02
RARE_POLLS = {"idle_poll_s": 600}


@pytest.fixture(scope="module")
async def slow():
    """Eight databases of a server whose commits take 20 ms, so that NOTIFY allows 50 of them a second."""
    options = {"commit_delay": f"{1e6 * COMMIT_S:.0f}", "commit_siblings": "0"}
    with new_sandbox() as sandbox, Postgres(sandbox, options=options, tcp=True) as postgres:
        north = postgres.create_database("north")
        await migrate(north)
        yield {"north": north} | {name: postgres.create_database(name, template="north") for name in OTHERS}


@pytest.fixture
async def north(slow, installation):
    """A connection to the installation's database. No flag is left from an earlier test."""
    installation.dsn = slow["north"]
    for dsn in slow.values():
        await run(dsn, "TRUNCATE outbox.job, outbox.replica; SELECT setval('outbox.idle', 0)")
    async with connected(slow["north"]) as connection:
        yield connection


@contextlib.asynccontextmanager
async def producing(*dsns):
    """Commits one job after the other, in each of these databases by turns."""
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
            await until(connection, RAISED)


async def count_quick_measurements(dsn, connection):
    """Sends 20 heartbeats, each at another moment of a flush. Counts those that measure less than half of a commit."""
    shares = []
    async with Database(dsn, name="measuring") as database:
        fleet = FleetStore(database, ServedDestinations(), name="one")
        for step in range(20):
            await connection.execute("SELECT pg_sleep(%s)", [COMMIT_S * step / 20])
            await fleet.heartbeat({}, idle=False, time_commit=True)
            shares.append(fleet.commit_latency.seconds / COMMIT_S)
    return sum(share < 0.5 for share in shares)


async def test_a_heartbeat_that_joins_the_flush_of_others_still_finds_that_commits_are_slow(slow, north):
    async with producing(slow["shop0"]):
        # The WAL writer flushes without commit_delay, so on rare occasions a commit really is quick.
        assert await count_quick_measurements(slow["north"], north) <= 1


@pytest.mark.needs("pgbouncer")
async def test_it_finds_that_through_a_pooler_whose_sessions_do_not_wait_for_commits(slow, north, sandbox):
    await north.execute("ALTER DATABASE north SET synchronous_commit = off")
    try:
        with pgbouncer(sandbox, slow["north"]) as pooled:
            async with producing(slow["shop0"]):
                assert await count_quick_measurements(pooled, north) <= 1
    finally:
        await north.execute("ALTER DATABASE north RESET synchronous_commit")


async def test_busy_producers_lower_the_flag_and_a_trickle_is_announced_again(installation, north, receiver):
    installation.configure({"shop": {"url": receiver.url()}})
    await installation.start_two()
    await until(north, RAISED)
    async with producing(installation.dsn):
        await until(north, LOWERED)
    await until(north, RAISED)
    await north.execute("LISTEN outbox")
    await run(installation.dsn, INSERT)
    assert [each.payload async for each in north.notifies(timeout=30, stop_after=1)] == ["shop"]


async def test_the_flag_falls_although_the_replica_claims_nothing(installation, north):
    installation.configure({"mail": {"url": f"http://127.0.0.1:{free_port()}/"}})
    await installation.start()
    await until(north, RAISED)
    async with producing(installation.dsn):
        await until(north, LOWERED)


async def test_databases_that_are_busy_only_together_lower_every_flag_of_their_server(
    installation, slow, north, receiver
):
    await start_on_all(installation, receiver, slow)
    async with producing(*(slow[name] for name in OTHERS)):
        await until(north, LOWERED)


async def test_a_busy_database_leaves_the_flag_of_a_quiet_one_raised(installation, slow, north, receiver):
    await start_on_all(installation, receiver, {name: slow[name] for name in ("north", "shop0")})
    async with connected(slow["shop0"]) as busy, producing(slow["shop0"]):
        await until(busy, LOWERED)
        await until(busy, "SELECT count(*) > 100 FROM outbox.job")
        assert await value(north, RAISED)


async def test_a_replica_polls_when_another_has_lowered_the_flag(installation, north, receiver):
    installation.configure({"shop": {"url": receiver.url()}}, replica=RARE_POLLS)
    await installation.start()
    await until(north, RAISED)
    await north.execute("NOTIFY outbox, 'flag lowered'")
    await until(north, LOWERED)
    await north.execute(INSERT)
    await receiver.wait_for(1)


@pytest.mark.needs("pgbouncer")
async def test_a_replica_whose_listen_is_pooled_asks_for_no_notify(installation, north, receiver, sandbox):
    with pgbouncer(sandbox, installation.dsn) as pooled:
        installation.configure({"shop": {"url": receiver.url()}}, database={"listen_dsn": pooled})
        replica = await installation.start()
        await replica.event("listen_hears_nothing")
        await north.execute(INSERT)
        await receiver.wait_for(1)
        assert await value(north, LOWERED)
        assert await replica.stop() == 0
