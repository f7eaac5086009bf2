"""Sends requests to one host over keep-alive connections."""

import asyncio
import random
import time
from collections import OrderedDict

import httpx

from relay.errors import ShortageError
from relay.http.connections.connection import Connection
from relay.http.connections.dial import Dialer
from relay.http.connections.pool import Pool
from relay.http.connections.tunnel import proxy_auth_header
from relay.http.resources.body import Body
from relay.http.resources.cpu_wait import CpuWait
from relay.http.resources.send_guard import SendGuard
from relay.http.tls.handshakes import HandshakeScheduler
from relay.model.delivery import ErrorClass, RequestError, RequestResult, Response
from relay.model.error_codes import format_timeout

IDLE_TIMEOUT_S = 30.0  # an idle connection is closed after this time
AGE_JITTER = 0.2  # shortens the maximum age by up to 20%, so that connections do not all expire together
# If local CPU load delays a TLS handshake by more than this, the receiver may time out and disconnect. The errors in
# _DISCONNECT_ERRORS are then attributed to a local CPU shortage instead of to the receiver.
LATE_HANDSHAKE_S = 0.1
_DISCONNECT_ERRORS = frozenset({ErrorClass.TLS, ErrorClass.WRITE, ErrorClass.READ})


class Transport:
    """The connections to one host, shared by destinations with the same TLS files, proxy and egress policy.

    A request reuses an idle connection or opens a new one, in which case `pool` may close an idle connection to another
    host. Connections older than `max_age_s` are not reused, so that the host name is resolved regularly even under
    constant load. A request that is queued for a TLS handshake takes over any connection that becomes idle meanwhile.
    """

    def __init__(self, dialer: Dialer, pool: Pool, handshakes: HandshakeScheduler, max_age_s: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._dialer = dialer
        self._pool = pool
        self._handshakes = handshakes
        self._max_age_s = max_age_s
        # Maps each idle connection to the event loop time at which it became idle. Connections are reused in LIFO
        # order, so that surplus connections time out after a burst.
        self._idle: dict[Connection, float] = {}
        self._waiters: OrderedDict[asyncio.Future[Connection | None], None] = OrderedDict()
        self._idle_timer: asyncio.TimerHandle | None = None
        self._closed = False

    async def post(
        self,
        head: bytes,
        body: Body,
        *,
        connect_timeout_s: float,
        until_s: float,
        wait: CpuWait,
        guard: SendGuard | None = None,
    ) -> RequestResult:
        """Sends one request, and returns the response or a `RequestError`. Cancellation closes the connection.

        Raises TimeoutError, with the request's phase as its message, when the event loop's clock reaches `until_s` plus
        `wait.spent_s`. Raises ShortageError if this process runs out of a resource. Raises UnsentError if `guard`
        forbids writing the request, or if the request is still queued for a TLS handshake at shutdown.
        """
        # Yield, so that all ready tasks build their requests before any of them writes. Alternating between Python and
        # the kernel for each request takes 10% more CPU time.
        await asyncio.sleep(0)
        if guard is not None and time.monotonic() >= guard.valid_until_s:
            await guard.confirm(wait)
        idle = self._take_idle()
        self._pool.busy += 1
        try:
            if idle is None and self._dialer.secure:
                idle = await self._wait_for_idle_or_admission(wait, guard)
            if idle is not None:
                result = await idle.post(head, body, until_s + wait.spent_s)
                if idle.response_started or isinstance(result, Response):
                    return self._release(idle, result)
                # The connection was lost without any response; most likely the receiver's keep-alive timeout expired
                # at this moment. The receiver may still have read the request, but repeating it is safe because the
                # idempotency key is the same (RFC 9110, section 9.2.2).
                if self._dialer.secure:
                    await self._handshakes.wait_for_admission(self._loop.create_future(), wait)
            while True:
                sessions = self._dialer.resumable_sessions
                result = await self._post_on_new_connection(head, body, connect_timeout_s, until_s, wait, guard)
                # If there are now fewer resumable TLS sessions, resumption may have caused the error and has been
                # suspended. Retry with a full handshake, so that the error does not cost the job an attempt.
                if isinstance(result, Response) or self._dialer.resumable_sessions >= sessions:
                    return result
        finally:
            self._pool.busy -= 1

    async def _post_on_new_connection(
        self, head: bytes, body: Body, connect_timeout_s: float, until_s: float, wait: CpuWait, guard: SendGuard | None
    ) -> RequestResult:
        before_s = wait.spent_s
        connection = await self._connect(connect_timeout_s, until_s + before_s, wait)
        if isinstance(connection, RequestError):
            result: RequestResult = connection
        else:
            await self._require_sendable(connection, wait, guard)
            result = self._release(connection, await connection.post(head, body, until_s + wait.spent_s))
        if (
            isinstance(result, RequestError)
            and result.error_class in _DISCONNECT_ERRORS
            and wait.spent_s - before_s > LATE_HANDSHAKE_S
        ):
            raise ShortageError("CPU time")
        return result

    async def _wait_for_idle_or_admission(self, wait: CpuWait, guard: SendGuard | None) -> Connection | None:
        """Waits in the TLS handshake queue. Returns a connection that became idle, or None once allowed to connect."""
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
                await self._require_sendable(idle, wait, guard)
                return idle

    async def _require_sendable(self, connection: Connection, wait: CpuWait, guard: SendGuard | None) -> None:
        """Closes the connection and raises if `guard` forbids the request, or it has waited too long for CPU time."""
        try:
            wait.raise_if_exceeded()
            if guard is not None:
                await guard.confirm(wait)
        except BaseException:
            connection.close()
            raise

    def close(self) -> None:
        """Closes idle connections now, and busy connections when their requests end."""
        self._closed = True
        for connection in list(self._idle):
            self._remove_idle(connection)
            connection.abort()
        if self._idle_timer is not None:
            self._idle_timer.cancel()

    def _take_idle(self) -> Connection | None:
        while self._idle:
            connection, _ = self._idle.popitem()
            self._pool.idle.pop(connection, None)
            if self._loop.time() > connection.reusable_until_s:
                connection.close()
            elif not connection.closed:
                return connection
        return None

    def _release(self, connection: Connection, result: RequestResult) -> RequestResult:
        if self._closed:
            connection.close()
        elif not connection.closed and not (self._waiters and self._hand_to_waiter(connection)):
            self._idle[connection] = self._loop.time()
            self._pool.idle[connection] = None
            if self._idle_timer is None:
                self._idle_timer = self._loop.call_later(IDLE_TIMEOUT_S, self._close_idle)
        return result

    def _hand_to_waiter(self, connection: Connection) -> bool:
        """Hands the connection to the longest-waiting request. Returns whether a request took it."""
        while self._waiters and self._loop.time() <= connection.reusable_until_s:
            waiter, _ = self._waiters.popitem(last=False)
            if not waiter.done():
                waiter.set_result(connection)
                return True
        return False

    def _close_idle(self) -> None:
        self._idle_timer = None
        while self._idle:
            connection, since_s = next(iter(self._idle.items()))
            remaining_s = since_s + IDLE_TIMEOUT_S - self._loop.time()
            if remaining_s > 0:
                self._idle_timer = self._loop.call_later(remaining_s, self._close_idle)
                return
            self._remove_idle(connection)
            connection.close()

    def _remove_idle(self, connection: Connection) -> None:
        self._idle.pop(connection, None)
        self._pool.idle.pop(connection, None)

    async def _connect(self, connect_timeout_s: float, until_s: float, wait: CpuWait) -> Connection | RequestError:
        if self._pool.make_room():
            await asyncio.sleep(0)  # the event loop closes the evicted sockets in its next iteration
        connect_until_s = self._loop.time() + connect_timeout_s
        try:
            connection = await wait.run_until(self._dialer.connect(wait), min(connect_until_s, until_s))
        except TimeoutError:
            if until_s <= connect_until_s:
                raise TimeoutError("while connecting") from None
            return RequestError(
                ErrorClass.CONNECT, format_timeout(connect_timeout_s, "while connecting (DNS, TCP, TLS)")
            )
        if isinstance(connection, Connection):
            connection.on_lost = self._remove_idle
            connection.reusable_until_s = self._loop.time() + self._max_age_s * random.uniform(1 - AGE_JITTER, 1)
        return connection


def request_preamble(method: str, url: httpx.URL, proxy: httpx.URL | None) -> str:
    """Returns the request line and the Host header, plus Proxy-Authorization for plain HTTP through a proxy."""
    netloc, target, authorization = url.netloc.decode("ascii"), url.raw_path.decode("ascii"), ""
    if proxy is not None and url.scheme == "http":
        target, authorization = f"http://{netloc}{target}", proxy_auth_header(proxy)
    return f"{method} {target} HTTP/1.1\r\nHost: {netloc}\r\n{authorization}"
