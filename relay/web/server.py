"""Runs the replica's HTTP server, whose routes are listed in `relay.runtime.web`, and the portal's separate server.

Both servers share the event loop with deliveries, so handlers must avoid long CPU-bound work.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator, Iterator, Sequence

import uvicorn
from starlette.applications import Starlette
from starlette.routing import BaseRoute
from starlette.types import ASGIApp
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

    class Protocol(_BoundedProtocol):
        max_connections, request_timeout_s = connections, request_s

    async with _serve(application, _listen(host, port, "portal"), Protocol) as bound_port:
        yield bound_port


@contextlib.asynccontextmanager
async def _serve(application: ASGIApp, listener: socket.socket, protocol: type[H11Protocol]) -> AsyncIterator[int]:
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


class _BoundedProtocol(H11Protocol):
    """Adds a connection limit and a request timeout, both of which uvicorn's HTTP protocol lacks.

    This relies on undocumented members of uvicorn's protocol class; see docs/design/libraries.md.
    """

    max_connections: int
    request_timeout_s: float
    _deadline: asyncio.TimerHandle
    idle_since: float | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._deadline = self.loop.call_later(self.request_timeout_s, transport.abort)
        if len(self.connections) > self.max_connections:
            self._evict_connection()

    def data_received(self, data: bytes) -> None:
        if self.idle_since is not None:
            self.idle_since = None
            self._abort_in(self.request_timeout_s)
        super().data_received(data)

    def on_response_complete(self) -> None:
        super().on_response_complete()
        # uvicorn starts no keep-alive timer if the connection is closing or the next request has already arrived.
        is_idle = self.timeout_keep_alive_task is not None
        self.idle_since = self.loop.time() if is_idle else None
        # Idle connections need a deadline too: uvicorn's graceful close hangs if the client never reads the response.
        self._abort_in(self.request_timeout_s + (_KEEP_ALIVE_S if is_idle else 0))

    def connection_lost(self, exc: Exception | None) -> None:
        self._deadline.cancel()
        super().connection_lost(exc)

    def _abort_in(self, seconds: float) -> None:
        self._deadline.cancel()
        self._deadline = self.loop.call_later(seconds, self.transport.abort)

    def _evict_connection(self) -> None:
        """Aborts the connection that has been idle longest, or this new connection if none is idle."""
        idle = {
            connection: connection.idle_since
            for connection in self.connections
            if isinstance(connection, _BoundedProtocol) and connection.idle_since is not None
        }
        evicted = min(idle, key=idle.__getitem__, default=self)
        evicted.transport.abort()
        # Remove it immediately, because more connections can arrive before its `connection_lost` is called.
        self.connections.discard(evicted)


class _Server(uvicorn.Server):
    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Installs no signal handlers. The replica handles signals itself, and stops this server last."""
        yield
