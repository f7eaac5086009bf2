"""A separate PostgreSQL whose crash loses every commit that did not wait for the disk."""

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

# Only the tested statements write to the disk or wait for it.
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
    """A database of that server."""

    def __init__(self, dsn: str) -> None:
        self.dsn = dsn
        self._writer: int | None = None

    @contextlib.asynccontextmanager
    async def connect(self) -> AsyncIterator[Connection]:
        """Connects in autocommit as soon as the server accepts connections."""

        async def connected() -> Connection | None:
            with contextlib.suppress(psycopg.OperationalError):
                return await psycopg.AsyncConnection.connect(self.dsn, autocommit=True)
            return None

        async with await eventually(connected) as connection:
            yield connection

    async def pause_wal_writer(self) -> None:
        """Stops the WAL writer, so that only commits which wait for the disk are written to it."""
        async with self.connect() as connection:
            self._writer = await stop_wal_writer(connection)

    async def crash(self) -> None:
        """Kills the WAL writer, whereupon the server restarts all processes and recovers from the WAL."""
        assert self._writer is not None
        async with self.connect() as connection:
            os.kill(self._writer, signal.SIGKILL)
            with pytest.raises(psycopg.OperationalError):
                await until(connection, "SELECT false")
        self._writer = None
