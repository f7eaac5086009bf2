"""Faults of a whole server that last: it is silent, or read-only. crash.py has the crash."""

import asyncio
import contextlib
import os
import signal
from pathlib import Path

from psycopg import AsyncConnection

from relay.errors import RelayError
from tests.support.postgres import Postgres


def signal_all(postgres: Postgres, number: signal.Signals) -> None:
    """Sends a signal to all processes of the server. It is stopped first, so that it starts no other meanwhile."""
    server = postgres.pid
    if server is None:
        raise RelayError("PostgreSQL does not run")
    os.kill(server, signal.SIGSTOP)
    children = [int(each) for each in Path(f"/proc/{server}/task/{server}/children").read_text().split()]
    for pid in (*children, server):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


async def silent(postgres: Postgres, seconds: float) -> None:
    """Freezes the server. The kernel still accepts its connections and acknowledges data, so only timeouts tell."""
    try:
        signal_all(postgres, signal.SIGSTOP)
        await asyncio.sleep(seconds)
    finally:
        signal_all(postgres, signal.SIGCONT)


async def read_only(postgres: Postgres, seconds: float) -> None:
    """Restarts the server as a standby, and promotes it. The relay would override a read-only default."""
    await asyncio.to_thread(postgres.stop)
    await asyncio.to_thread(postgres.start, standby=True)
    await asyncio.sleep(seconds)
    async with await AsyncConnection.connect(postgres.dsn(), autocommit=True) as connection:
        await connection.execute(b"SELECT pg_promote()")
