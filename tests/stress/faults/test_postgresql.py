"""Faults of PostgreSQL: its processes, its role, its limits, and its locks."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Awaitable, Callable

import psycopg
import pytest
from psycopg import AsyncConnection

from tests.stress.chaos import crash, outages
from tests.stress.faults.traffic import DATABASE_RECOVERY_S, LEASE_S, TIMEOUT_S, Traffic
from tests.support.databases import connected
from tests.support.waiting import eventually

pytestmark = [pytest.mark.timed, pytest.mark.timeout(300)]

Trouble = Callable[[Traffic], Awaitable[None]]
_RELAYS = b"SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'relay %' AND pid <> pg_backend_pid()"


async def postmaster_killed(traffic: Traffic) -> None:
    """Its children notice and end by themselves; a new one waits for that."""
    server = traffic.server
    assert server.pid is not None
    os.kill(server.pid, signal.SIGKILL)
    await asyncio.to_thread(server.kill)
    await asyncio.to_thread(crash.start, server)


async def backend_killed(traffic: Traffic) -> None:
    """PostgreSQL trusts its shared memory no more: it ends every session and recovers."""
    async with connected(traffic.dsn) as connection:
        [[pid], *_] = await (await connection.execute(_RELAYS)).fetchall()
        os.kill(pid, signal.SIGKILL)
        with contextlib.suppress(psycopg.OperationalError):
            await connection.execute(b"SELECT pg_sleep(60)")
    await eventually(lambda: answers(traffic), "the database", within_s=TIMEOUT_S, every_s=0.1)


async def answers(traffic: Traffic) -> bool:
    """Whether the database takes connections."""
    try:
        async with connected(traffic.dsn):
            return True
    except psycopg.OperationalError:
        return False


async def stopped_for_longer_than_a_lease(traffic: Traffic) -> None:
    """Every process of the server stands still; the kernel goes on to acknowledge what it is sent."""
    await outages.silent(traffic.server, LEASE_S + 3)


async def demoted(traffic: Traffic) -> None:
    """It comes back as a standby, which answers and writes nothing, until it is promoted."""
    await asyncio.to_thread(traffic.server.stop)
    await asyncio.to_thread(traffic.server.start, standby=True)
    await traffic.says("database_away")
    await asyncio.sleep(3)  # each loop, and the listener, meets the standby
    async with connected(traffic.dsn) as connection:
        await connection.execute(b"SELECT pg_promote()")


async def out_of_connections(traffic: Traffic) -> None:
    """The relay's connections are cut, and its role gets no new one."""
    async with connected(traffic.dsn) as connection:
        await connection.execute(b"ALTER ROLE relay_faults CONNECTION LIMIT 0")
        await connection.execute(b"SELECT pg_terminate_backend(pid) FROM (" + _RELAYS + b") relays")
        await traffic.says("database_away")
        await asyncio.sleep(5)
        await connection.execute(b"ALTER ROLE relay_faults CONNECTION LIMIT -1")


async def vacuumed_full(traffic: Traffic) -> None:
    await maintained(traffic, b"VACUUM FULL outbox.job")


async def reindexed(traffic: Traffic) -> None:
    await maintained(traffic, b"REINDEX TABLE outbox.job")


async def locked_for_five_seconds(traffic: Traffic) -> None:
    """As a migration of somebody's that rewrites the table."""
    async with await AsyncConnection.connect(traffic.dsn) as connection:
        await connection.execute(b"LOCK TABLE outbox.job IN ACCESS EXCLUSIVE MODE")
        await asyncio.sleep(5)


async def maintained(traffic: Traffic, statement: bytes) -> None:
    """The statement, ten times in a row, each of which holds everybody off."""
    async with connected(traffic.dsn) as connection:
        for _ in range(10):
            await connection.execute(statement)
            await traffic.flows(5)


async def dumped(traffic: Traffic) -> None:
    """pg_dump, three times, while everything goes on."""
    for _ in range(3):
        argv = (str(traffic.server.binaries / "pg_dump"), "--schema=outbox", traffic.dsn)
        dump = await asyncio.create_subprocess_exec(*argv, stdout=asyncio.subprocess.DEVNULL)
        assert await dump.wait() == 0
        await traffic.flows(20)


SHORT = [postmaster_killed, stopped_for_longer_than_a_lease, demoted, out_of_connections]
LONG = [backend_killed, vacuumed_full, reindexed, locked_for_five_seconds, dumped]


@pytest.mark.parametrize("trouble", [*SHORT, *(pytest.param(each, marks=pytest.mark.long) for each in LONG)])
async def test_nothing_is_lost_when_postgresql_is(trouble: Trouble, traffic: Traffic, report) -> None:
    await traffic.flows()
    await trouble(traffic)
    report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
    report(await traffic.judged())
