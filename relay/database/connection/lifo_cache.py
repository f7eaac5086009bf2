"""Lends the connection that was returned last, since its statements are planned and its server process is warm.

psycopg_pool opens, limits and replaces the connections, but it would lend them in turn, so none would ever be unused.
It would also open another one whenever two borrowers meet, as the loops of an idle replica do every few seconds.
"""

import asyncio
import contextlib
import math
import socket
import statistics
import time
from collections import deque
from collections.abc import Mapping

import psycopg
from psycopg.pq import TransactionStatus
from psycopg_pool import AsyncConnectionPool

from relay.database.connection.login import Connection
from relay.tasks import cancel

# The pool replaces an old connection only when it gets the connection back. So the lender returns all kept connections
# to the pool this many times in their lifetime.
_CHECKS_OF_AGE = 20
# The lender is busy if so many borrowers within `idle_s` have found a connection in use.
_OVERLAPS_IF_BUSY = 100
# How long a borrower waits for its turn before it asks for a second connection, and how much longer for a further one.
_PATIENCE_S = 0.1
_FURTHER_PATIENCE_S = 0.4
_COLD_PATIENCE_S = 2.0
# After a warm-up, a borrower waits for this many times the median of the latest loans. Sampling the gauges takes about
# 15 times as long as that median.
_PATIENCE_IN_LOANS = 20
_LATEST_LOANS = 9
# How long borrowers may go on after the pool is closed.
_GRACE_S = 1.0


class LifoCache:
    """Keeps returned connections for the next borrower, unless another borrower is already waiting at the pool.

    Connections that were not needed for `idle_s` go back to the pool, which closes them.

    With `prefer_single`, a lender that is not busy uses a single connection. Borrowers queue for it, and ask the pool for
    another one only after a timeout, their *patience*. The patience is longer during the first `warm_up_s`, since each
    statement is slow at its first use, and a second connection would plan it again. A lender with a warm-up also waits
    longer while most loans are slow: the replica or the server then lacks CPU time, and a second connection for each of
    many databases would take more of it.
    """

    def __init__(
        self,
        pool: AsyncConnectionPool[Connection],
        *,
        idle_s: float,
        max_age_s: float = math.inf,
        prefer_single: bool = False,
        warm_up_s: float = 0.0,
    ) -> None:
        self._pool = pool
        self._idle_s = idle_s
        self._max_age_s = max_age_s
        self._prefers_one = prefer_single
        self._warms_up = warm_up_s > 0
        self._warm_s = time.monotonic() + warm_up_s
        self._kept: list[Connection] = []
        # Since when each connection is lent, and how long the latest loans lasted.
        self._lent: dict[Connection, float] = {}
        self._loans_s = deque([0.0], maxlen=_LATEST_LOANS)
        self._last: Connection | None = None
        # Borrowers that have a connection or are getting one, and those of them that wait at the pool.
        self._borrowers = self._waiting = 0
        self._wait_queue: list[asyncio.Event] = []
        self._overlaps_s = deque([-math.inf], maxlen=_OVERLAPS_IF_BUSY)
        self._checked_s = self._needed_s = time.monotonic()
        self._trimming: asyncio.Task[None] | None = None
        self._all_back = asyncio.Event()
        self._renewed_s = -math.inf

    def recycle(self) -> None:
        """Stops lending the existing connections. The next borrower closes the idle ones."""
        self._renewed_s, self._checked_s = time.monotonic(), -math.inf

    def stats(self) -> Mapping[str, int]:
        """Returns psycopg_pool's statistics, with the lender's kept connections and waiting borrowers added."""
        stats = self._pool.get_stats()
        return {
            **stats,
            "pool_available": stats["pool_available"] + len(self._kept),
            "requests_waiting": stats["requests_waiting"] + len(self._wait_queue),
        }

    async def acquire(self) -> Connection:
        """Returns an idle connection, which must go to `release`. Raises PoolTimeout if none becomes available."""
        if not self._prefers_one or ((self._borrowers or self._wait_queue) and self._is_busy()):
            self._needed_s = time.monotonic()
        elif self._wait_queue or (self._borrowers and not self._kept):
            await self._wait_in_queue()
        self._borrowers += 1
        try:
            connection = await self._usable()
        except BaseException:
            self._borrowers -= 1
            raise
        self._lent[connection] = time.monotonic()
        return connection

    async def release(self, connection: Connection) -> None:
        """Takes a borrowed connection back. The pool replaces it if it is closed, and rolls back what was left open."""
        self._borrowers -= 1
        self._loans_s.append(time.monotonic() - self._lent.pop(connection))
        if self._pool.closed and not self._lent:
            self._all_back.set()
        is_idle = connection.pgconn.transaction_status == TransactionStatus.IDLE
        if self._waiting or self._pool.closed or not is_idle or connection.opened_s < self._renewed_s:
            await self._to_pool(connection)
            return
        self._kept.append(connection)
        self._last = connection
        for turn in self._wait_queue[: len(self._kept)]:
            turn.set()
        if self._trimming is None and len(self._kept) > self._pool.min_size:
            self._trimming = asyncio.create_task(self._trim(), name=f"{self._pool.name}-trim")

    async def flush(self, keep: int = 0) -> None:
        """Returns the kept connections to the pool, except for the `but` most recently used ones."""
        while len(self._kept) > keep:
            await self._to_pool(self._kept.pop(0))

    async def close(self) -> None:
        """Closes the kept connections of a closed pool, and breaks those that do not come back soon."""
        for turn in self._wait_queue:
            turn.set()
        if self._trimming:
            await cancel([self._trimming])
        await self.flush()
        if self._lent:
            await _wait(self._all_back, _GRACE_S)
        for connection in self._lent:
            _break(connection)

    def _is_busy(self) -> bool:
        """Records that a borrower found a connection in use. Returns whether that happened often within `idle_s`."""
        self._overlaps_s.append(time.monotonic())
        return self._overlaps_s[-1] - self._overlaps_s[0] < self._idle_s

    def _patience_s(self) -> float:
        if not self._warms_up:
            return _PATIENCE_S
        cold_s, slow_s = self._warm_s - time.monotonic(), _PATIENCE_IN_LOANS * statistics.median(self._loans_s)
        return min(_COLD_PATIENCE_S, max(_PATIENCE_S, cold_s, slow_s))

    async def _wait_in_queue(self) -> None:
        """Returns when a connection has come back for this borrower, or when its patience has ended."""
        turn = asyncio.Event()
        self._wait_queue.append(turn)
        try:
            await _wait(turn, self._patience_s())
            if self._borrowers > 1:
                await _wait(turn, _FURTHER_PATIENCE_S)
        finally:
            self._wait_queue.remove(turn)
        if not self._kept:
            self._needed_s = time.monotonic()

    async def _trim(self) -> None:
        """Returns the spare connections to the pool once they are not needed."""
        while (left_s := self._needed_s + self._idle_s - time.monotonic()) > 0:
            await asyncio.sleep(left_s)
        await self.flush(keep=self._pool.min_size)
        self._trimming = None

    async def _usable(self) -> Connection:
        if time.monotonic() - self._checked_s > self._max_age_s / _CHECKS_OF_AGE:
            self._checked_s = time.monotonic()
            for _ in range(self.stats()["pool_available"]):
                await self._to_pool(await self._take())
        while True:
            connection = await self._take()
            # A connection that is rarely used may have been lost in an outage that ended long ago.
            is_open = connection is self._last or connection.is_direct is None or _is_open(connection)
            if is_open and connection.opened_s >= self._renewed_s:
                return connection
            await connection.close()
            await self._to_pool(connection)

    async def _take(self) -> Connection:
        if self._kept:
            return self._kept.pop()
        self._waiting += 1
        try:
            return await self._pool.getconn()
        finally:
            self._waiting -= 1

    async def _to_pool(self, connection: Connection) -> None:
        if connection.opened_s < self._renewed_s:
            await connection.close()
        # If `putconn` is cancelled, the pool loses the connection but still counts it.
        await asyncio.shield(self._pool.putconn(connection))


async def _wait(event: asyncio.Event, most_s: float) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(most_s):
            await event.wait()


def _is_open(connection: Connection) -> bool:
    """Whether neither the server nor TCP's keepalive has ended an idle connection. Sends nothing."""
    try:
        # The first read may only get the server's last message.
        connection.pgconn.consume_input()
        connection.pgconn.consume_input()
    except psycopg.OperationalError:
        return False
    return True


def _break(connection: Connection) -> None:
    """Makes the statement of a borrower fail. Closing the socket would not wake it."""
    with contextlib.suppress(psycopg.OperationalError, OSError):
        shared = socket.socket(fileno=connection.pgconn.socket)
        try:
            shared.shutdown(socket.SHUT_RDWR)
        finally:
            shared.detach()
