"""Empties the databases that tests share."""

import contextlib
import re
from typing import Self

import psycopg

from tests.support.queries import RESET_SQL, Connection

_KEEPING_INDEXES = re.sub(rb"DROP INDEX.*", b"", RESET_SQL)


class Resetter:
    """Keeps one session per database, because a reset in a new session spends most of its time filling caches."""

    def __init__(self) -> None:
        self._connections: dict[str, Connection] = {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        for connection in self._connections.values():
            await connection.close()

    async def empty(self, dsn: str, *, keep_indexes: bool = False) -> None:
        """Runs empty.sql. The endpoint indexes are dropped unless `keep_indexes` is true."""
        connection = await self._connection(dsn)
        await connection.execute(_KEEPING_INDEXES if keep_indexes else RESET_SQL)
        # An idle session would report the TRUNCATE seconds later, which would zero the test's table statistics.
        # PostgreSQL 14 reports immediately only when the session ends.
        if connection.info.server_version >= 150000:
            await connection.execute("SELECT pg_stat_force_next_flush()")
        else:
            await connection.close()

    async def _connection(self, dsn: str) -> Connection:
        if connection := self._connections.get(dsn):
            # The previous test may have restarted the server or terminated the session.
            with contextlib.suppress(psycopg.OperationalError):
                await connection.execute("")
                return connection
            await connection.close()
        self._connections[dsn] = await psycopg.AsyncConnection.connect(dsn, autocommit=True)
        return self._connections[dsn]
