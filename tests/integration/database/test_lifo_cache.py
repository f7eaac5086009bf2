"""The LIFO connection cache: which connection runs a statement, and how broken connections are replaced."""

import asyncio

import psycopg
import pytest
from psycopg_pool import AsyncConnectionPool

from relay.database.connection.errors import UNAVAILABLE_ERRORS
from relay.database.connection.lifo_cache import LifoCache
from relay.database.connection.login import Connection, Login
from relay.database.connection.pool import Database
from relay.database.statements import SQL
from tests.integration.database.sessions import SESSIONS, SIZE, all_sessions, one_session
from tests.support.engine.jobs import Jobs
from tests.support.queries import until
from tests.support.waiting import eventually

TERMINATE = "SELECT count(pg_terminate_backend(pid, 10000)) FROM pg_stat_activity WHERE application_name = 'lent'"


async def test_consecutive_statements_use_one_connection(database: str) -> None:
    async with Database(database, name="lent", pool_size=SIZE) as pool:
        await all_sessions(pool)
        assert len({await one_session(pool) for _ in range(10)}) == 1


async def test_two_busy_tasks_take_turns_on_a_single_connection(database: str) -> None:
    turns: list[str] = []

    async def work(name: str) -> None:
        for _ in range(3):
            await one_session(pool)
            turns.append(name)

    async with Database(database, name="lent", pool_size=1) as pool:
        await asyncio.gather(work("a"), work("b"))
    assert "".join(turns) == "ababab"


async def test_idle_connections_count_as_available(database: str) -> None:
    async with Database(database, name="lent", pool_size=SIZE) as pool:
        await all_sessions(pool)
        async with pool.transaction():
            assert pool.pool_stats()["pool_available"] == SIZE - 1


@pytest.mark.parametrize("stay_connected", [True, False])
async def test_no_statement_fails_after_all_sessions_are_terminated(
    database: str, jobs: Jobs, *, stay_connected: bool
) -> None:
    async with Database(database, name="lent", pool_size=SIZE, stay_connected=stay_connected) as pool:
        ended = await all_sessions(pool)
        await jobs.value(TERMINATE)
        assert not ended & await all_sessions(pool)


async def test_connection_that_was_terminated_before_its_first_use_is_replaced(database: str, jobs: Jobs) -> None:
    async with Database(database, name="lent") as pool:
        await pool.wait_until_connected(30)
        ended = await jobs.value(SESSIONS)
        await jobs.value(TERMINATE)
        assert await one_session(pool) not in ended


async def test_exactly_one_statement_fails_if_the_last_used_connection_is_not_checked(
    database: str, jobs: Jobs
) -> None:
    async with Database(database, name="lent", pool_size=SIZE, check_last_used=False) as pool:
        ended = await all_sessions(pool)
        await jobs.value(TERMINATE)
        with pytest.raises(UNAVAILABLE_ERRORS):
            await one_session(pool)
        assert not ended & await all_sessions(pool)


async def test_old_connections_are_replaced_even_if_unused(database: str, jobs: Jobs) -> None:
    async with Database(database, name="lent", pool_size=SIZE, connection_max_age_s=1) as pool, asyncio.timeout(30):
        old = await all_sessions(pool)
        while old & set(await jobs.value(SESSIONS)):
            await one_session(pool)
        assert not old & await all_sessions(pool)


async def test_lost_prepared_statement_error_suggests_disabling_prepared_statements(
    database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A transaction-mode pooler loses prepared statements by deallocating them or by switching sessions."""
    monkeypatch.setitem(SQL, "forget", b"DEALLOCATE ALL")
    async with Database(database, name="lent", pool_size=1) as pool:
        first = await one_session(pool)
        await pool.transact(("forget", {}))
        with pytest.raises(UNAVAILABLE_ERRORS, match=r"set database\.prepared_statements to false"):
            await one_session(pool)
        assert await one_session(pool) != first


async def test_transaction_left_open_after_a_single_statement_is_committed(
    database: str, jobs: Jobs, monkeypatch: pytest.MonkeyPatch
) -> None:
    """pgpool-II leaves a transaction open after some single statements."""
    monkeypatch.setitem(SQL, "begin", b"BEGIN")
    async with Database(database, name="proxied", pool_size=1) as pool:
        await pool.transact(("begin", {}))
        assert await jobs.value("SELECT query FROM pg_stat_activity WHERE application_name = 'proxied'") == "COMMIT"


@pytest.mark.parametrize("turns", range(6))
async def test_task_canceled_while_releasing_a_connection_still_returns_it(database: str, turns: int) -> None:
    """The release may have to wait for the pool's lock, which a canceled waiter can still be holding."""
    login = {"login": Login(database)}
    async with AsyncConnectionPool(
        kwargs=login, connection_class=Connection, min_size=1, open=False, timeout=30
    ) as pool:
        lender = LifoCache(pool, idle_s=60)
        only = await lender.acquire()
        waiter = asyncio.create_task(lender.acquire())
        await eventually(lambda: lender.stats()["requests_waiting"], every_s=0)
        waiter.cancel()
        for _ in range(turns):
            await asyncio.sleep(0)
        returning = asyncio.create_task(lender.release(only))
        asyncio.get_running_loop().call_soon(returning.cancel)
        await asyncio.wait([waiter, returning])
        assert await lender.acquire() is only
        await pool.putconn(only)


async def test_closing_the_pool_aborts_a_statement_that_waits_for_a_lock(
    database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.database.connection.lifo_cache._GRACE_S", 0.0)
    async with (
        AsyncConnectionPool(
            kwargs={"login": Login(database)}, connection_class=Connection, min_size=1, open=False
        ) as pool,
        await psycopg.AsyncConnection.connect(database, autocommit=True) as locker,
    ):
        await locker.execute("SELECT pg_advisory_lock(1)")
        lender = LifoCache(pool, idle_s=60)
        lent = await lender.acquire()
        statement = asyncio.create_task(lent.execute("SELECT pg_advisory_xact_lock(1)"))
        await until(locker, "SELECT pg_blocking_pids(%s)", lent.info.backend_pid)
        await pool.close()
        await lender.close()
        with pytest.raises(psycopg.OperationalError):
            await statement
        await lender.release(lent)
