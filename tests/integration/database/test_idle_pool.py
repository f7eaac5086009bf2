"""When the connection pool opens and closes connections under low load."""

import asyncio

import pytest

from relay.database.connection.pool import Database
from tests.integration.database.sessions import SESSIONS, SIZE, all_sessions, one_session
from tests.support.engine.jobs import Jobs
from tests.support.waiting import eventually

LOOPS = 6


async def run_concurrent_statements(pool: Database) -> set[int]:
    """Runs concurrent statements, as an idle replica's loops do. Returns the backend process ids used."""
    return set(await asyncio.gather(*(one_session(pool) for _ in range(LOOPS))))


async def test_idle_pool_shrinks_to_one_connection_despite_concurrent_statements(database: str, jobs: Jobs) -> None:
    async with (
        Database(database, name="lent", pool_size=SIZE, prefer_single=True, idle_s=0.2) as pool,
        asyncio.timeout(60),
    ):
        assert len(await all_sessions(pool)) == SIZE
        # The pool may grow again on a slow machine, so repeat until five consecutive rounds use only one connection.
        rounds = 0
        while rounds < 5:
            used = await run_concurrent_statements(pool)
            rounds = rounds + 1 if len(used) == 1 and used == set(await jobs.value(SESSIONS)) else 0
            await asyncio.sleep(0.03)  # simulates the pause between loop steps


async def test_first_statement_waits_for_the_initial_connection_instead_of_opening_another(database: str) -> None:
    async with Database(database, name="lent", pool_size=SIZE) as pool:
        await one_session(pool)
        assert pool.pool_stats()["pool_size"] == 1


async def test_pool_stats_report_the_configured_maximum_before_the_pool_grows(database: str) -> None:
    async with Database(database, name="lent", pool_size=SIZE) as pool:
        assert pool.pool_stats()["pool_max"] == SIZE


async def test_busy_pool_uses_all_its_connections(database: str) -> None:
    used: set[int] = set()

    async def work() -> None:
        while len(used) < SIZE:
            used.add(await one_session(pool))

    async with Database(database, name="lent", pool_size=SIZE, prefer_single=True) as pool, asyncio.timeout(60):
        await asyncio.gather(*(work() for _ in range(LOOPS)))
    assert len(used) == SIZE


async def test_long_transaction_does_not_block_other_statements_in_an_idle_pool(database: str) -> None:
    async with Database(database, name="lent", pool_size=SIZE, prefer_single=True) as pool, pool.transaction() as long:
        [(own, _)] = await long.fetch("session", {})
        assert own not in await run_concurrent_statements(pool)


async def test_pool_does_not_grow_during_warm_up_while_a_statement_waits(database: str) -> None:
    async with Database(database, name="lent", pool_size=SIZE, prefer_single=True, warm_up_s=60) as pool:
        own = await one_session(pool)
        async with pool.transaction():
            waiter = asyncio.create_task(one_session(pool))
            await asyncio.wait([waiter], timeout=0.3)  # after warm-up, the pool would grow within this time
        assert await waiter == own


async def test_canceling_tasks_that_wait_for_a_connection_does_not_leak_the_connection(database: str) -> None:
    async with Database(database, name="lent", pool_size=1, prefer_single=True) as pool:
        async with pool.transaction():
            waiters = [asyncio.create_task(one_session(pool)) for _ in range(3)]
            await eventually(lambda: pool.pool_stats()["requests_waiting"] >= len(waiters), every_s=0)
        for waiter in waiters[:2]:
            waiter.cancel()
        assert await waiters[2] == await one_session(pool)


async def test_pool_without_stay_connected_closes_all_connections_when_idle(database: str, jobs: Jobs) -> None:
    lazy = Database(database, name="lent", pool_size=SIZE, stay_connected=False, idle_s=0.2)
    async with lazy as pool, asyncio.timeout(60):
        for _ in range(2):
            assert len(await all_sessions(pool)) == SIZE
            await eventually(lambda: jobs.value(f"SELECT cardinality(({SESSIONS})) = 0"))
        assert pool.pool_stats()["pool_size"] == 0


@pytest.mark.parametrize(("warm_up_s", "sessions"), [(0.001, 1), (0.0, 2)], ids=["sleeps", "never sleeps"])
async def test_pool_for_a_database_that_can_sleep_does_not_grow_when_all_transactions_are_slow(
    database, warm_up_s, sessions
):
    async with Database(database, name="lent", pool_size=SIZE, prefer_single=True, warm_up_s=warm_up_s) as pool:
        for _ in range(5):
            async with pool.transaction():
                await asyncio.sleep(0.1)  # simulates an overloaded machine
        async with pool.transaction():
            waiting = asyncio.ensure_future(one_session(pool))
            await asyncio.wait([waiting], timeout=0.5)
        await waiting
        assert pool.pool_stats()["pool_size"] == sessions


async def test_pool_for_a_database_that_can_sleep_grows_if_a_transaction_stays_open(database):
    pool = Database(database, name="lent", pool_size=SIZE, prefer_single=True, warm_up_s=0.001)
    async with pool, pool.transaction() as long:
        [(own, _)] = await long.fetch("session", {})
        assert own != await one_session(pool)
