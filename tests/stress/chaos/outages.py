"""Lasting faults that make a whole server unresponsive or read-only. crash.py injects server crashes."""

import asyncio
import contextlib
import os
import signal
from pathlib import Path

from psycopg import AsyncConnection

from relay.errors import RelayError
from tests.support.postgres import Postgres


def signal_all(postgres: Postgres, number: signal.Signals) -> None:
    """Sends a signal to all server processes. The postmaster is stopped first, so that it cannot fork new ones."""
    server = postgres.pid
    if server is None:
        raise RelayError("PostgreSQL does not run")
    os.kill(server, signal.SIGSTOP)
    children = [int(each) for each in Path(f"/proc/{server}/task/{server}/children").read_text().split()]
    for pid in (*children, server):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


async def silent(postgres: Postgres, seconds: float) -> None:
    """Freezes the server. The kernel still accepts connections and acknowledges data, so clients only see timeouts."""
    try:
        signal_all(postgres, signal.SIGSTOP)
        await asyncio.sleep(seconds)
    finally:
        signal_all(postgres, signal.SIGCONT)


async def read_only(postgres: Postgres, seconds: float) -> None:
    """Restarts the server as a standby and later promotes it. The relay would override a mere read-only default."""
    await asyncio.to_thread(postgres.stop)
    await asyncio.to_thread(postgres.start, standby=True)
    await asyncio.sleep(seconds)
    async with await AsyncConnection.connect(postgres.dsn(), autocommit=True) as connection:
        await connection.execute(b"SELECT pg_promote()")
