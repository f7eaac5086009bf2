"""Suspends PostgreSQL's WAL writer, so that a crash loses all asynchronous commits."""

import os
import signal
from functools import partial
from pathlib import Path

from psycopg import AsyncConnection

from tests.support.waiting import eventually

_WRITER = b"""
SELECT pid, wait_event IS NOT DISTINCT FROM 'WalWriterMain' FROM pg_stat_activity WHERE backend_type = 'walwriter'
"""


async def stop_wal_writer(connection: AsyncConnection) -> int:
    """Suspends the WAL writer while it is idle, and returns its PID. The connection must be in autocommit mode.

    If suspended during a write, the WAL writer would hold a lock that blocks every commit indefinitely.
    """
    while True:
        [(pid, _)] = await (await connection.execute(_WRITER)).fetchall()
        os.kill(pid, signal.SIGSTOP)
        await eventually(partial(_is_stopped, pid), "the WAL writer to stop", every_s=0.001)
        [(_, rests)] = await (await connection.execute(_WRITER)).fetchall()
        if rests:
            return pid
        os.kill(pid, signal.SIGCONT)


def _is_stopped(pid: int) -> bool:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"
