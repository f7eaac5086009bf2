"""Lends the connection that was returned last, since its statements are planned and its server process is warm.

psycopg_pool opens, limits and replaces the connections, but it would lend them in turn.
"""

import asyncio
import time
from collections.abc import Mapping

import psycopg
from psycopg.pq import TransactionStatus
from psycopg_pool import AsyncConnectionPool

from relay.database.connection.login import Connection

# The pool replaces an old connection only when it gets the connection back. So the lender returns all kept connections
# to the pool this many times in their lifetime.
_CHECKS_OF_AGE = 20


class Lender:
    """Keeps returned connections for the next borrower, unless another one is already waiting at the pool."""

    def __init__(self, pool: AsyncConnectionPool[Connection]) -> None:
        self._pool = pool
        self._kept: list[Connection] = []
        self._last: Connection | None = None
        self._waiting = 0
        self._checked_s = time.monotonic()

    def stats(self) -> Mapping[str, int]:
        """Returns psycopg_pool's statistics, in which kept connections count as available."""
        stats = self._pool.get_stats()
        return {**stats, "pool_available": stats["pool_available"] + len(self._kept)}

    async def borrow(self) -> Connection:
        """Returns an idle connection, which must go to `give_back`. Raises PoolTimeout if none becomes available."""
        if time.monotonic() - self._checked_s > self._pool.max_lifetime / _CHECKS_OF_AGE:
            self._checked_s = time.monotonic()
            for _ in range(self.stats()["pool_available"]):
                await self._to_pool(await self._take())
        while True:
            connection = await self._take()
            # A connection that is rarely used may have been lost in an outage that ended long ago.
            if connection is self._last or connection.direct is None or _is_open(connection):
                return connection
            await connection.close()
            await self._to_pool(connection)

    async def give_back(self, connection: Connection) -> None:
        """Takes a borrowed connection back. The pool replaces it if it is closed, and rolls back what was left open."""
        if self._waiting or self._pool.closed or connection.pgconn.transaction_status != TransactionStatus.IDLE:
            await self._to_pool(connection)
        else:
            self._kept.append(connection)
            self._last = connection

    async def release(self) -> None:
        """Returns the kept connections to the pool."""
        while self._kept:
            await self._to_pool(self._kept.pop())

    async def _take(self) -> Connection:
        if self._kept:
            return self._kept.pop()
        self._waiting += 1
        try:
            return await self._pool.getconn()
        finally:
            self._waiting -= 1

    async def _to_pool(self, connection: Connection) -> None:
        # If `putconn` is cancelled, the pool loses the connection but still counts it.
        await asyncio.shield(self._pool.putconn(connection))


def _is_open(connection: Connection) -> bool:
    """Whether neither the server nor TCP's keepalive has ended an idle connection. Sends nothing."""
    try:
        # The first read may only get the server's last message.
        connection.pgconn.consume_input()
        connection.pgconn.consume_input()
    except psycopg.OperationalError:
        return False
    return True
