"""How many connections a pool keeps when it has little to do."""

import asyncio

import pytest

from relay.database.connection.pool import Database
from tests.integration.database.sessions import SESSIONS, SIZE, all_sessions, one_session
from tests.support.engine.jobs import Jobs
from tests.support.waiting import eventually

LOOPS = 6


async def meet(pool: Database) -> set[int]:
    """Runs statements at the same moment, as the loops of an idle replica do. Returns their sessions."""
    return set(await asyncio.gather(*(one_session(pool) for _ in range(LOOPS))))


async def test_a_quiet_pool_returns_to_one_connection_although_its_borrowers_meet(database: str, jobs: Jobs) -> None:
    async with (
        Database(database, name="lent", pool_size=SIZE, prefer_single=True, idle_s=0.2) as pool,
        asyncio.timeout(60),
    ):
        assert len(await all_sessions(pool)) == SIZE
        # A slow machine may make the pool grow again, so the count starts anew until five rounds in a row needed one.
        rounds = 0
        while rounds < 5:
            used = await meet(pool)
            rounds = rounds + 1 if len(used) == 1 and used == set(await jobs.value(SESSIONS)) else 0
            await asyncio.sleep(0.03)  # the pause of the loops


async def test_the_first_borrower_waits_for_the_connection_that_is_being_opened(database: str) -> None:
    async with Database(database, name="lent", pool_size=SIZE) as pool:
        await one_session(pool)
        assert pool.pool_stats()["pool_size"] == 1


async def test_a_pool_reports_its_limit_before_it_may_grow(database: str) -> None:
    async with Database(database, name="lent", pool_size=SIZE) as pool:
        assert pool.pool_stats()["pool_max"] == SIZE


async def test_a_busy_pool_uses_all_its_connections(database: str) -> None:
    used: set[int] = set()

    async def work() -> None:
        while len(used) < SIZE:
            used.add(await one_session(pool))

    async with Database(database, name="lent", pool_size=SIZE, prefer_single=True) as pool, asyncio.timeout(60):
        await asyncio.gather(*(work() for _ in range(LOOPS)))
    assert len(used) == SIZE


async def test_a_long_transaction_does_not_hold_back_the_other_borrowers_of_a_quiet_pool(database: str) -> None:
    async with Database(database, name="lent", pool_size=SIZE, prefer_single=True) as pool, pool.transaction() as long:
        [(own, _)] = await long.fetch("session", {})
        assert own not in await meet(pool)


async def test_a_pool_that_warms_up_opens_no_connection_for_a_statement_behind_a_slow_one(database: str) -> None:
    async with Database(database, name="lent", pool_size=SIZE, prefer_single=True, warm_up_s=60) as pool:
        own = await one_session(pool)
        async with pool.transaction():
            waiter = asyncio.create_task(one_session(pool))
            await asyncio.wait([waiter], timeout=0.3)  # longer than the patience of a warm pool
        assert await waiter == own


async def test_borrowers_that_are_cancelled_in_line_take_no_connection_with_them(database: str) -> None:
    async with Database(database, name="lent", pool_size=1, prefer_single=True) as pool:
        async with pool.transaction():
            waiters = [asyncio.create_task(one_session(pool)) for _ in range(3)]
            await eventually(lambda: pool.pool_stats()["requests_waiting"] >= len(waiters), every_s=0)
        for waiter in waiters[:2]:
            waiter.cancel()
        assert await waiters[2] == await one_session(pool)


async def test_a_pool_that_does_not_stay_connected_closes_all_connections_after_each_use(
    database: str, jobs: Jobs
) -> None:
    lazy = Database(database, name="lent", pool_size=SIZE, stay_connected=False, idle_s=0.2)
    async with lazy as pool, asyncio.timeout(60):
        for _ in range(2):
            assert len(await all_sessions(pool)) == SIZE
            await eventually(lambda: jobs.value(f"SELECT cardinality(({SESSIONS})) = 0"))
        assert pool.pool_stats()["pool_size"] == 0


@pytest.mark.parametrize(("warm_up_s", "sessions"), [(0.001, 1), (0.0, 2)], ids=["sleeps", "never sleeps"])
async def test_a_warm_pool_of_a_sleeping_database_does_not_grow_because_all_is_slow(database, warm_up_s, sessions):
    async with Database(database, name="lent", pool_size=SIZE, prefer_single=True, warm_up_s=warm_up_s) as pool:
        for _ in range(5):
            async with pool.transaction():
                await asyncio.sleep(0.1)  # as on a machine without free CPU time
        async with pool.transaction():
            waiting = asyncio.ensure_future(one_session(pool))
            await asyncio.wait([waiting], timeout=0.5)
        await waiting
        assert pool.pool_stats()["pool_size"] == sessions


async def test_a_pool_of_a_sleeping_database_grows_beside_a_transaction_that_does_not_end(database):
    pool = Database(database, name="lent", pool_size=SIZE, prefer_single=True, warm_up_s=0.001)
    async with pool, pool.transaction() as long:
        [(own, _)] = await long.fetch("session", {})
        assert own != await one_session(pool)
