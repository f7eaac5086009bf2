"""Sends requests to one host over reused connections."""

import asyncio
import math
import random
import time
from collections import OrderedDict

import httpx

from relay.errors import ExpiredError, ShortageError
from relay.http.connections.connection import Connection
from relay.http.connections.dial import Dialer
from relay.http.connections.pool import Pool
from relay.http.connections.tunnel import proxy_auth_header
from relay.http.resources.cpu_wait import CpuWait
from relay.http.tls.handshakes import HandshakeScheduler
from relay.model.delivery import ErrorClass, RequestError, RequestResult, Response
from relay.model.error_codes import format_timeout

IDLE_TIMEOUT_S = 30.0  # an idle connection is closed after this time
AGE_JITTER = 0.2  # so that the connections of a burst are not all replaced at the same time, again and again
# A receiver that had to wait this long for our side of a handshake may have given up. So the errors in _OF_GIVING_UP
# then count as this replica's lack of CPU time, and not as the receiver's failure.
LATE_HANDSHAKE_S = 0.1
_OF_GIVING_UP = frozenset({ErrorClass.TLS, ErrorClass.WRITE, ErrorClass.READ})


class Transport:
    """Connections to one host, shared by destinations with the same TLS files, proxy and egress policy.

    A request takes an idle connection or opens a new one, for which `pool` may close an idle one to another host. A
    connection older than `max_age_s` is not used again, so that the host name is resolved regularly even under constant
    load. While a request waits for its turn at `handshakes`, it takes any connection that becomes idle instead.
    """

    def __init__(self, dialler: Dialer, pool: Pool, handshakes: HandshakeScheduler, max_age_s: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._dialler = dialler
        self._pool = pool
        self._handshakes = handshakes
        self._max_age_s = max_age_s
        # The loop's time since which each connection is idle. The last one used is reused first, so the surplus
        # connections of a burst stay at the front until they are closed.
        self._idle: dict[Connection, float] = {}
        self._waiters: OrderedDict[asyncio.Future[Connection | None], None] = OrderedDict()
        self._sweep: asyncio.TimerHandle | None = None
        self._closed = False

    async def post(
        self,
        head: bytes,
        body: bytes,
        *,
        connect_timeout_s: float,
        until_s: float,
        wait: CpuWait,
        expires_s: float = math.inf,
    ) -> RequestResult:
        """Send one request; return the response, or a fault if there is none.

        Raises TimeoutError with the phase as its text when the loop's clock reaches `until_s` plus the time that `wait`
        has spent, and ShortageError if this process lacks a resource. If the call is cancelled, its connection is
        closed. Raises ExpiredError instead of writing the request once `time.monotonic()` has reached `expires_s`, and
        UnsentError if it still waits for its turn when the replica stops.
        """
        # The other tasks that are ready build their requests first, and then all of them write. Alternating between
        # Python and the kernel for each request takes a tenth more CPU time.
        await asyncio.sleep(0)
        if time.monotonic() >= expires_s:
            raise ExpiredError
        idle = self._take()
        self._pool.busy += 1
        try:
            if idle is None and self._dialler.secure:
                idle = await self._idle_or_admitted(wait, expires_s)
            if idle is not None:
                result = await idle.post(head, body, until_s + wait.spent_s)
                if idle.response_started or isinstance(result, Response):
                    return self._keep(idle, result)
                # The connection was lost without any response; most likely the receiver's keep-alive timeout expired
                # at this moment. The receiver may still have read the request, but repeating it is safe because the
                # idempotency key is the same (RFC 9110, section 9.2.2).
                if self._dialler.secure:
                    await self._handshakes.wait_for_admission(self._loop.create_future(), wait)
            while True:
                sessions = self._dialler.resumable_sessions
                result = await self._post_fresh(head, body, connect_timeout_s, until_s, wait, expires_s)
                # If a resumed session may have caused the fault, that session is now suspended. The request is then
                # repeated without it, so that the fault costs the job no attempt.
                if isinstance(result, Response) or self._dialler.resumable_sessions >= sessions:
                    return result
        finally:
            self._pool.busy -= 1

    async def _post_fresh(
        self, head: bytes, body: bytes, connect_timeout_s: float, until_s: float, wait: CpuWait, expires_s: float
    ) -> RequestResult:
        before_s = wait.spent_s
        fresh = await self._connect(connect_timeout_s, until_s + before_s, wait)
        if isinstance(fresh, RequestError):
            result: RequestResult = fresh
        else:
            self._require_in_time(fresh, wait, expires_s)
            result = self._keep(fresh, await fresh.post(head, body, until_s + wait.spent_s))
        if (
            isinstance(result, RequestError)
            and result.error_class in _OF_GIVING_UP
            and wait.spent_s - before_s > LATE_HANDSHAKE_S
        ):
            raise ShortageError("CPU time")
        return result

    async def _idle_or_admitted(self, wait: CpuWait, expires_s: float) -> Connection | None:
        """Return a connection that has become idle, or None when a new one may be opened."""
        while True:
            waiter: asyncio.Future[Connection | None] = self._loop.create_future()
            self._waiters[waiter] = None
            try:
                idle = await self._handshakes.wait_for_admission(waiter, wait)
            except asyncio.CancelledError:
                if not waiter.cancelled() and waiter.exception() is None and (idle := waiter.result()):
                    idle.close()
                raise
            finally:
                self._waiters.pop(waiter, None)
            if idle is None:
                return None
            if not idle.closed:
                self._require_in_time(idle, wait, expires_s)
                return idle

    def _require_in_time(self, connection: Connection, wait: CpuWait, expires_s: float) -> None:
        """Close the connection and raise if it is too late to write the request."""
        try:
            if time.monotonic() >= expires_s:
                raise ExpiredError
            wait.raise_if_exceeded()
        except (ExpiredError, ShortageError):
            connection.close()
            raise

    def close(self) -> None:
        """Close idle connections now, and the others when their requests have ended."""
        self._closed = True
        for connection in list(self._idle):
            self._forget(connection)
            connection.abort()
        if self._sweep is not None:
            self._sweep.cancel()

    def _take(self) -> Connection | None:
        while self._idle:
            connection, _ = self._idle.popitem()
            self._pool.idle.pop(connection, None)
            if self._loop.time() > connection.reusable_until_s:
                connection.close()
            elif not connection.closed:
                return connection
        return None

    def _keep(self, connection: Connection, result: RequestResult) -> RequestResult:
        if self._closed:
            connection.close()
        elif not connection.closed and not (self._waiters and self._hand_on(connection)):
            self._idle[connection] = self._loop.time()
            self._pool.idle[connection] = None
            if self._sweep is None:
                self._sweep = self._loop.call_later(IDLE_TIMEOUT_S, self._close_idle)
        return result

    def _hand_on(self, connection: Connection) -> bool:
        """Give a connection to the request that has waited longest for a new one; return whether there was any."""
        while self._waiters and self._loop.time() <= connection.reusable_until_s:
            waiter, _ = self._waiters.popitem(last=False)
            if not waiter.done():
                waiter.set_result(connection)
                return True
        return False

    def _close_idle(self) -> None:
        self._sweep = None
        while self._idle:
            connection, since_s = next(iter(self._idle.items()))
            left_s = since_s + IDLE_TIMEOUT_S - self._loop.time()
            if left_s > 0:
                self._sweep = self._loop.call_later(left_s, self._close_idle)
                return
            self._forget(connection)
            connection.close()

    def _forget(self, connection: Connection) -> None:
        self._idle.pop(connection, None)
        self._pool.idle.pop(connection, None)

    async def _connect(self, connect_timeout_s: float, until_s: float, wait: CpuWait) -> Connection | RequestError:
        if self._pool.make_room():
            await asyncio.sleep(0)  # the event loop closes the sockets in its next turn
        connect_until_s = self._loop.time() + connect_timeout_s
        try:
            connection = await wait.run_until(self._dialler.connect(wait), min(connect_until_s, until_s))
        except TimeoutError:
            if until_s <= connect_until_s:
                raise TimeoutError("while connecting") from None
            return RequestError(
                ErrorClass.CONNECT, format_timeout(connect_timeout_s, "while connecting (DNS, TCP, TLS)")
            )
        if isinstance(connection, Connection):
            connection.on_lost = self._forget
            connection.reusable_until_s = self._loop.time() + self._max_age_s * random.uniform(1 - AGE_JITTER, 1)
        return connection


def request_preamble(method: str, url: httpx.URL, proxy: httpx.URL | None) -> str:
    """Return the first lines of a request: the request line, Host, and the proxy's credentials if it reads them."""
    netloc, target, authorization = url.netloc.decode("ascii"), url.raw_path.decode("ascii"), ""
    if proxy is not None and url.scheme == "http":
        target, authorization = f"http://{netloc}{target}", proxy_auth_header(proxy)
    return f"{method} {target} HTTP/1.1\r\nHost: {netloc}\r\n{authorization}"
