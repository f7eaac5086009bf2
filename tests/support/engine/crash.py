"""A separate PostgreSQL server that loses all asynchronous commits when a test crashes it."""

import contextlib
import os
import signal
from collections.abc import AsyncIterator, Iterator

import psycopg
import pytest

from relay.local.sandbox import Sandbox
from tests.support.environment import MAJOR, OPTIONS
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.queries import Connection, until
from tests.support.waiting import eventually
from tests.support.wal_writer import stop_wal_writer

# These settings prevent background WAL flushes, so that only the statements under test flush the WAL.
QUIET = {
    "wal_writer_delay": "10s",
    "autovacuum": "off",
    "checkpoint_timeout": "1h",
    "wal_level": "minimal",
    "max_wal_senders": "0",
}


@contextlib.contextmanager
def crashable_postgres() -> Iterator[Postgres]:
    """Starts a server of the tested major version, and removes it at the end."""
    with (
        Sandbox() as sandbox,
        Postgres(sandbox, binaries=binaries(MAJOR), options={**OPTIONS, **QUIET}, tcp=True) as postgres,
    ):
        yield postgres


class CrashingDatabase:
    """A database on a `crashable_postgres` server that the test can crash."""

    def __init__(self, dsn: str) -> None:
        self.dsn = dsn
        self._writer: int | None = None

    @contextlib.asynccontextmanager
    async def connect(self) -> AsyncIterator[Connection]:
        """Connects in autocommit mode as soon as the server accepts connections."""

        async def connected() -> Connection | None:
            with contextlib.suppress(psycopg.OperationalError):
                return await psycopg.AsyncConnection.connect(self.dsn, autocommit=True)
            return None

        async with await eventually(connected) as connection:
            yield connection

    async def pause_wal_writer(self) -> None:
        """Suspends the WAL writer, so that only synchronous commits flush the WAL."""
        async with self.connect() as connection:
            self._writer = await stop_wal_writer(connection)

    async def crash(self) -> None:
        """Kills the WAL writer, which makes the server restart all processes and run crash recovery."""
        assert self._writer is not None
        async with self.connect() as connection:
            os.kill(self._writer, signal.SIGKILL)
            with pytest.raises(psycopg.OperationalError):
                await until(connection, "SELECT false")
        self._writer = None
