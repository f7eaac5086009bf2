"""A LIFO cache in front of the pool, which reuses the connection whose cached plans and backend are warmest.

psycopg_pool opens, limits and replaces connections, but hands them out in FIFO order, so no connection would ever stay
idle long enough to be closed. It also opens another connection whenever two callers overlap, which the background loops
of an idle replica do every few seconds.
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

# The pool checks a connection's age only when the connection is returned. The cache therefore passes all idle
# connections through the pool this many times per `max_age_s`.
_AGE_CHECKS_PER_LIFETIME = 20
# The cache counts as busy if, within `idle_s`, this many callers arrived while a connection was already in use.
_BUSY_OVERLAPS = 100
# How long a caller waits for a connection to be released before it requests another one from the pool. The extra
# timeout is added if multiple connections are already in use. During warm-up or under load, the base timeout grows up
# to the maximum.
_QUEUE_TIMEOUT_S = 0.1
_EXTRA_QUEUE_TIMEOUT_S = 0.4
_MAX_QUEUE_TIMEOUT_S = 2.0
# If `warm_up_s` is set, the queue timeout grows to this multiple of the median time that recent callers held a
# connection. The slowest routine task, sampling the metrics gauges, takes about 15 times the median.
_HOLD_TIME_MULTIPLE = 20
_HOLD_TIME_SAMPLES = 9
# How long callers may keep using their connections after the pool is closed.
_GRACE_S = 1.0


class LifoCache:
    """Caches released connections for the next caller, unless a caller is already waiting on the pool.

    Connections that have not been needed for `idle_s` are returned to the pool, which closes them.

    If `prefer_single` is true and the cache is not busy, callers queue for a single connection, and request another
    from the pool only after a timeout. The timeout is longer during the first `warm_up_s`, because each statement is
    slow on first use and a second connection would have to plan it again. If `warm_up_s` is set, the timeout also grows
    while most callers hold their connection for long. That indicates that the replica or the server is short of CPU,
    and opening a second connection to every database would add to the load.

    An idle connection that the server has closed is replaced before a caller gets it. If `check_last_used` is false,
    the most recently used connection is exempt, so one statement fails after a restart.
    """

    def __init__(
        self,
        pool: AsyncConnectionPool[Connection],
        *,
        idle_s: float,
        max_age_s: float = math.inf,
        prefer_single: bool = False,
        warm_up_s: float = 0.0,
        check_last_used: bool = True,
    ) -> None:
        self._pool = pool
        self._idle_s = idle_s
        self._max_age_s = max_age_s
        self._prefer_single = prefer_single
        self._check_last_used = check_last_used
        self._has_warm_up = warm_up_s > 0
        self._warm_at_s = time.monotonic() + warm_up_s
        self._cached: list[Connection] = []
        # The time at which each connection in use was acquired, and how long recent callers held their connections.
        self._in_use: dict[Connection, float] = {}
        self._hold_times_s = deque([0.0], maxlen=_HOLD_TIME_SAMPLES)
        self._last_released: Connection | None = None
        # The number of callers that hold or are acquiring a connection, and how many of them are waiting on the pool.
        self._callers = self._waiting = 0
        self._wait_queue: list[asyncio.Event] = []
        self._overlaps_s = deque([-math.inf], maxlen=_BUSY_OVERLAPS)
        self._checked_s = self._needed_s = time.monotonic()
        self._trim_task: asyncio.Task[None] | None = None
        self._all_released = asyncio.Event()
        self._recycled_s = -math.inf

    def recycle(self) -> None:
        """Marks all existing connections for replacement. The next `acquire` closes the idle ones."""
        self._recycled_s, self._checked_s = time.monotonic(), -math.inf

    def stats(self) -> Mapping[str, int]:
        """Returns psycopg_pool's statistics, adjusted to include cached connections and queued callers."""
        stats = self._pool.get_stats()
        return {
            **stats,
            "pool_available": stats["pool_available"] + len(self._cached),
            "requests_waiting": stats["requests_waiting"] + len(self._wait_queue),
        }

    async def acquire(self) -> Connection:
        """Returns a connection, which the caller must `release`. Raises PoolTimeout if none becomes available."""
        if not self._prefer_single or ((self._callers or self._wait_queue) and self._is_busy()):
            self._needed_s = time.monotonic()
        elif self._wait_queue or (self._callers and not self._cached):
            await self._wait_in_queue()
        self._callers += 1
        try:
            connection = await self._take_usable()
        except BaseException:
            self._callers -= 1
            raise
        self._in_use[connection] = time.monotonic()
        return connection

    async def release(self, connection: Connection) -> None:
        """Releases a connection. If it is closed or in a transaction, the pool replaces it or rolls it back."""
        self._callers -= 1
        self._hold_times_s.append(time.monotonic() - self._in_use.pop(connection))
        if self._pool.closed and not self._in_use:
            self._all_released.set()
        is_idle = connection.pgconn.transaction_status == TransactionStatus.IDLE
        if self._waiting or self._pool.closed or not is_idle or connection.opened_s < self._recycled_s:
            await self._return_to_pool(connection)
            return
        self._cached.append(connection)
        self._last_released = connection
        for waiter in self._wait_queue[: len(self._cached)]:
            waiter.set()
        if self._trim_task is None and len(self._cached) > self._pool.min_size:
            self._trim_task = asyncio.create_task(self._trim(), name=f"{self._pool.name}-trim")

    async def flush(self, keep: int = 0) -> None:
        """Returns cached connections to the pool, except for the `keep` most recently used ones."""
        while len(self._cached) > keep:
            await self._return_to_pool(self._cached.pop(0))

    async def close(self) -> None:
        """Closes cached connections, and aborts connections still in use after a grace period. Close the pool first."""
        for waiter in self._wait_queue:
            waiter.set()
        if self._trim_task:
            await cancel([self._trim_task])
        await self.flush()
        if self._in_use:
            await _wait(self._all_released, _GRACE_S)
        for connection in self._in_use:
            _abort(connection)

    def _is_busy(self) -> bool:
        """Records that a caller found a connection in use. Returns whether that has happened often within `idle_s`."""
        self._overlaps_s.append(time.monotonic())
        return self._overlaps_s[-1] - self._overlaps_s[0] < self._idle_s

    def _queue_timeout_s(self) -> float:
        if not self._has_warm_up:
            return _QUEUE_TIMEOUT_S
        cold_s, slow_s = self._warm_at_s - time.monotonic(), _HOLD_TIME_MULTIPLE * statistics.median(self._hold_times_s)
        return min(_MAX_QUEUE_TIMEOUT_S, max(_QUEUE_TIMEOUT_S, cold_s, slow_s))

    async def _wait_in_queue(self) -> None:
        """Waits until a connection is released for this caller, or until the queue timeout expires."""
        waiter = asyncio.Event()
        self._wait_queue.append(waiter)
        try:
            await _wait(waiter, self._queue_timeout_s())
            if self._callers > 1:
                await _wait(waiter, _EXTRA_QUEUE_TIMEOUT_S)
        finally:
            self._wait_queue.remove(waiter)
        if not self._cached:
            self._needed_s = time.monotonic()

    async def _trim(self) -> None:
        """Returns surplus connections to the pool once they have not been needed for `idle_s`."""
        while (remaining_s := self._needed_s + self._idle_s - time.monotonic()) > 0:
            await asyncio.sleep(remaining_s)
        await self.flush(keep=self._pool.min_size)
        self._trim_task = None

    async def _take_usable(self) -> Connection:
        began_s = time.monotonic()
        if began_s - self._checked_s > self._max_age_s / _AGE_CHECKS_PER_LIFETIME:
            self._checked_s = began_s
            for _ in range(self.stats()["pool_available"]):
                await self._return_to_pool(await self._take())
        while True:
            connection = await self._take()
            # A connection that was opened during this call is not checked. Otherwise, a server that closes every new
            # connection would keep this loop running forever.
            is_exempt = connection.opened_s >= began_s or (
                connection is self._last_released and not self._check_last_used
            )
            if (is_exempt or _is_open(connection)) and connection.opened_s >= self._recycled_s:
                return connection
            await connection.close()
            await self._return_to_pool(connection)

    async def _take(self) -> Connection:
        if self._cached:
            return self._cached.pop()
        self._waiting += 1
        try:
            return await self._pool.getconn()
        finally:
            self._waiting -= 1

    async def _return_to_pool(self, connection: Connection) -> None:
        if connection.opened_s < self._recycled_s:
            await connection.close()
        # If `putconn` were canceled, the pool would lose the connection but still count it toward its size.
        await asyncio.shield(self._pool.putconn(connection))


async def _wait(event: asyncio.Event, timeout_s: float) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()


def _is_open(connection: Connection) -> bool:
    """Whether an idle connection is still open, judging by its socket alone. Sends nothing to the server."""
    try:
        # Read twice: the first read may return only the server's final message, and the second then detects EOF.
        connection.pgconn.consume_input()
        connection.pgconn.consume_input()
    except psycopg.OperationalError:
        return False
    return True


def _abort(connection: Connection) -> None:
    """Shuts down the socket so that the running statement fails. Closing the socket would not wake the waiting task."""
    with contextlib.suppress(psycopg.OperationalError, OSError):
        sock = socket.socket(fileno=connection.pgconn.socket)
        try:
            sock.shutdown(socket.SHUT_RDWR)
        finally:
            sock.detach()
