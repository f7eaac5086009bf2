"""PostgreSQL faults: killed or frozen processes, demotion, connection limits and table locks."""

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
    """Kills the postmaster, and restarts it once its child processes have exited."""
    server = traffic.server
    assert server.pid is not None
    os.kill(server.pid, signal.SIGKILL)
    await asyncio.to_thread(server.kill)
    await asyncio.to_thread(crash.start, server)


async def backend_killed(traffic: Traffic) -> None:
    """Kills one backend, which makes PostgreSQL terminate all sessions and run crash recovery."""
    async with connected(traffic.dsn) as connection:
        [[pid], *_] = await (await connection.execute(_RELAYS)).fetchall()
        os.kill(pid, signal.SIGKILL)
        with contextlib.suppress(psycopg.OperationalError):
            await connection.execute(b"SELECT pg_sleep(60)")
    await eventually(lambda: is_reachable(traffic), "the database", within_s=TIMEOUT_S, every_s=0.1)


async def is_reachable(traffic: Traffic) -> bool:
    """Returns whether the database accepts connections."""
    try:
        async with connected(traffic.dsn):
            return True
    except psycopg.OperationalError:
        return False


async def stopped_for_longer_than_a_lease(traffic: Traffic) -> None:
    """Freezes all server processes. The kernel still acknowledges TCP packets."""
    await outages.silent(traffic.server, LEASE_S + 3)


async def demoted(traffic: Traffic) -> None:
    """Restarts the server as a read-only standby, then promotes it."""
    await asyncio.to_thread(traffic.server.stop)
    await asyncio.to_thread(traffic.server.start, standby=True)
    await traffic.says("database_away")
    await asyncio.sleep(3)  # Let every loop and the listener connect to the standby.
    async with connected(traffic.dsn) as connection:
        await connection.execute(b"SELECT pg_promote()")


async def out_of_connections(traffic: Traffic) -> None:
    """Terminates the relay's connections and temporarily reject new ones."""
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
    """Holds an exclusive lock on the job table, like a migration that rewrites it."""
    async with await AsyncConnection.connect(traffic.dsn) as connection:
        await connection.execute(b"LOCK TABLE outbox.job IN ACCESS EXCLUSIVE MODE")
        await asyncio.sleep(5)


async def maintained(traffic: Traffic, statement: bytes) -> None:
    """Runs a maintenance statement that blocks other sessions, 10 times in a row."""
    async with connected(traffic.dsn) as connection:
        for _ in range(10):
            await connection.execute(statement)
            await traffic.flows(5)


async def dumped(traffic: Traffic) -> None:
    """Runs pg_dump three times during traffic."""
    for _ in range(3):
        argv = (str(traffic.server.binaries / "pg_dump"), "--schema=outbox", traffic.dsn)
        dump = await asyncio.create_subprocess_exec(*argv, stdout=asyncio.subprocess.DEVNULL)
        assert await dump.wait() == 0
        await traffic.flows(20)


SHORT = [postmaster_killed, stopped_for_longer_than_a_lease, demoted, out_of_connections]
LONG = [backend_killed, vacuumed_full, reindexed, locked_for_five_seconds, dumped]


@pytest.mark.parametrize("trouble", [*SHORT, *(pytest.param(each, marks=pytest.mark.long) for each in LONG)])
async def test_no_job_is_lost_during_postgresql_faults(trouble: Trouble, traffic: Traffic, report) -> None:
    await traffic.flows()
    await trouble(traffic)
    report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
    report(await traffic.verify())
