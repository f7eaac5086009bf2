"""Runs the replica's HTTP server, whose routes are listed in `relay.runtime.web`, and the portal's separate server.

Both servers share the event loop with deliveries, so handlers must avoid long CPU-bound work.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Any, ClassVar, cast

import anyio.lowlevel
import uvicorn
from starlette.applications import Starlette
from starlette.routing import BaseRoute
from starlette.types import ASGIApp, Message, Receive, Scope, Send
from uvicorn.protocols.http.h11_impl import H11Protocol

from relay.errors import ConfigError

# How long clients may take to finish reading their responses when the replica stops.
_SHUTDOWN_TIMEOUT_S = 1
# Must exceed the load balancer's idle timeout: a load balancer returns 502 if the server closes a connection that is
# about to be reused. Google Cloud's load balancers have a fixed idle timeout of 600 s.
_KEEP_ALIVE_S = 620


@contextlib.asynccontextmanager
async def serve(routes: Sequence[BaseRoute], *, host: str, port: int) -> AsyncIterator[int]:
    """Serves `routes` while the context is open, and yields the port. Port 0 lets the system choose one.

    Installs no signal handlers. Raises ConfigError if it cannot listen on `host` and `port`.
    """
    async with _serve(Starlette(routes=routes), _listen(host, port, "web"), H11Protocol) as bound_port:
        yield bound_port


@contextlib.asynccontextmanager
async def serve_portal(
    application: ASGIApp, *, host: str, port: int, connections: int, request_s: float
) -> AsyncIterator[int]:
    """Like `serve`, but with a limit of `connections` open connections and a timeout of `request_s` per request.

    At the limit, a new connection evicts the connection that has been idle longest. If no connection is idle, the new
    connection is closed.
    """
    limit = _ConnectionLimit(application, connections, request_s)

    class Protocol(_LimitedConnection):
        _limit = limit

    async with _serve(limit, _listen(host, port, "portal"), Protocol) as bound_port:
        yield bound_port


@contextlib.asynccontextmanager
async def _serve(application: ASGIApp, listener: socket.socket, protocol: type[asyncio.Protocol]) -> AsyncIterator[int]:
    # Starlette's first streamed response would otherwise import anyio's backend, which pauses deliveries.
    await anyio.lowlevel.checkpoint()
    config = uvicorn.Config(
        application,
        lifespan="off",
        ws="none",
        log_config=None,
        access_log=False,
        http=protocol,  # uvicorn prefers httptools if installed, which does not limit the size of headers
        server_header=False,
        # Clients can forge X-Forwarded-For, so the limit on failed logins needs the real peer address.
        proxy_headers=False,
        timeout_keep_alive=_KEEP_ALIVE_S,
        timeout_graceful_shutdown=_SHUTDOWN_TIMEOUT_S,
    )
    server = _Server(config)
    task = asyncio.create_task(server.serve([listener]), name="web")
    try:
        yield listener.getsockname()[1]
    finally:
        server.should_exit = True
        await task


def _listen(host: str, port: int, section: str) -> socket.socket:
    try:
        [(family, _, _, _, address), *_] = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        # `::` also accepts IPv4, as dual-stack clusters expect.
        dual_stack = family == socket.AF_INET6 and address[0] == "::" and socket.has_dualstack_ipv6()
        return socket.create_server(address[:2], family=family, dualstack_ipv6=dual_stack)
    except OSError as error:
        # Use only the OS error text: create_server's message includes the address, which ours already shows.
        reason = error.strerror if isinstance(error, socket.gaierror) else os.strerror(error.errno or 0)
        raise ConfigError(
            f"{section}.host, {section}.port: cannot listen on {host}:{port}: {reason}; "
            "choose another port, or 0 for no server"
        ) from error


class _ConnectionLimit:
    """Tracks a server's open connections. As ASGI middleware, it tells each connection when it is busy or idle.

    uvicorn's `limit_concurrency` is no substitute: it responds with 503, and never closes a silent connection.
    """

    def __init__(self, application: ASGIApp, max_connections: int, request_timeout_s: float) -> None:
        self._application = application
        self._max_connections = max_connections
        self.request_timeout_s = request_timeout_s
        self._open = set["_LimitedConnection"]()

    def add(self, new: _LimitedConnection) -> None:
        """Counts a new connection. Over the limit, aborts the longest idle connection, or `new` if none is idle."""
        self._open.add(new)
        if len(self._open) > self._max_connections:
            idle = {each: each.idle_since for each in self._open if each.idle_since is not None}
            evicted = min(idle, key=idle.__getitem__, default=new)
            evicted.abort()
            # Remove it immediately, because more connections can arrive before its `connection_lost` is called.
            self.discard(evicted)

    def discard(self, connection: _LimitedConnection) -> None:
        """Stops counting a connection."""
        self._open.discard(connection)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        # ASGI identifies a request's connection only by the addresses of its two ends.
        addresses = scope["client"], scope["server"]
        connection = next((each for each in self._open if each.addresses == addresses), None)
        if connection is None:  # the client has already disconnected
            await self._application(scope, receive, send)
            return

        async def send_and_track(message: Message) -> None:
            await send(message)
            if message["type"] == "http.response.body" and not message.get("more_body"):
                connection.end_request()

        # A pipelined request starts without new data from the client.
        connection.start_request()
        await self._application(scope, receive, send_and_track)


class _LimitedConnection(asyncio.Protocol):
    """Wraps uvicorn's HTTP protocol to add a connection limit and a request timeout, both of which it lacks."""

    _limit: ClassVar[_ConnectionLimit]
    _transport: asyncio.Transport
    _deadline: asyncio.TimerHandle

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._http: asyncio.Protocol = H11Protocol(*args, **kwargs)
        self._loop = asyncio.get_running_loop()
        #: The host and port of the client and of the server.
        self.addresses: tuple[object, ...] = ()
        self.idle_since: float | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        # An address is None if the client has already reset the connection.
        ends = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
        self.addresses = tuple(end and end[:2] for end in ends)
        self._deadline = self._loop.call_later(self._limit.request_timeout_s, self.abort)
        self._http.connection_made(transport)
        self._limit.add(self)

    def data_received(self, data: bytes) -> None:
        self.start_request()
        self._http.data_received(data)

    def eof_received(self) -> bool | None:
        return self._http.eof_received()

    def pause_writing(self) -> None:
        self._http.pause_writing()

    def resume_writing(self) -> None:
        self._http.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        self._deadline.cancel()
        self._limit.discard(self)
        self._http.connection_lost(exc)

    def start_request(self) -> None:
        """Starts the request timeout if the connection was idle. Additional data does not extend the timeout."""
        if self.idle_since is not None:
            self.idle_since = None
            self._abort_in(self._limit.request_timeout_s)

    def end_request(self) -> None:
        """Marks the connection as idle, unless it is closing. A closing connection keeps its request's deadline."""
        if not self._transport.is_closing():
            self.idle_since = self._loop.time()
            # Idle connections need a deadline too: uvicorn's graceful close hangs if the client never reads.
            self._abort_in(self._limit.request_timeout_s + _KEEP_ALIVE_S)

    def abort(self) -> None:
        """Closes the connection without waiting for the client to read."""
        self._transport.abort()

    def _abort_in(self, seconds: float) -> None:
        self._deadline.cancel()
        self._deadline = self._loop.call_later(seconds, self.abort)


class _Server(uvicorn.Server):
    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Installs no signal handlers. The replica handles signals itself, and stops this server last."""
        yield
