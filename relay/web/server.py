"""The HTTP servers. `relay.runtime.web` lists the routes of the replica's server; the portal has its own.

They share the event loop with deliveries, so a handler must never compute for long.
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
_SHUTDOWN_S = 1
# A load balancer answers 502 if the server closes a connection that it is about to reuse, so the load balancer must
# close first. Google Cloud's load balancers keep an idle connection for 600 s, which cannot be changed.
_IDLE_S = 620


@contextlib.asynccontextmanager
async def serve(routes: Sequence[BaseRoute], *, host: str, port: int) -> AsyncIterator[int]:
    """Serves `routes` while the context is open, and yields the port. Port 0 lets the system choose one.

    Installs no signal handlers. Raises ConfigError if it cannot listen on `host` and `port`.
    """
    async with _serve(Starlette(routes=routes), _listen(host, port, "web"), H11Protocol) as chosen:
        yield chosen


@contextlib.asynccontextmanager
async def serve_portal(
    application: ASGIApp, *, host: str, port: int, connections: int, request_s: float
) -> AsyncIterator[int]:
    """Like `serve`, but it keeps at most `connections`, and closes one whose request takes `request_s`.

    At the limit, a new connection replaces the one that has been idle for longest. If none is idle, it is closed.
    """

    class Protocol(_BoundedProtocol):
        most, limit_s = connections, request_s

    async with _serve(application, _listen(host, port, "portal"), Protocol) as chosen:
        yield chosen


@contextlib.asynccontextmanager
async def _serve(application: ASGIApp, listening: socket.socket, protocol: type[H11Protocol]) -> AsyncIterator[int]:
    config = uvicorn.Config(
        application,
        lifespan="off",
        ws="none",
        log_config=None,
        access_log=False,
        http=protocol,  # httptools, the default if installed, does not limit the size of headers
        server_header=False,
        # Clients can forge X-Forwarded-For; the login limits need the address of the connection.
        proxy_headers=False,
        timeout_keep_alive=_IDLE_S,
        timeout_graceful_shutdown=_SHUTDOWN_S,
    )
    server = _Server(config)
    task = asyncio.create_task(server.serve([listening]), name="web")
    try:
        yield listening.getsockname()[1]
    finally:
        server.should_exit = True
        await task


def _listen(host: str, port: int, section: str) -> socket.socket:
    try:
        [(family, _, _, _, address), *_] = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        # `::` also accepts IPv4, as dual-stack clusters expect.
        both = family == socket.AF_INET6 and address[0] == "::" and socket.has_dualstack_ipv6()
        return socket.create_server(address[:2], family=family, dualstack_ipv6=both)
    except OSError as error:
        # create_server would repeat the address in the error text.
        why = error.strerror if isinstance(error, socket.gaierror) else os.strerror(error.errno or 0)
        raise ConfigError(
            f"{section}.host, {section}.port: cannot listen on {host}:{port}: {why}; "
            "choose another port, or 0 for no server"
        ) from error


class _BoundedProtocol(H11Protocol):
    """uvicorn alone accepts any number of connections, and waits for ever for the end of a request.

    uvicorn does not document the members of its protocol; see docs/design/libraries.md.
    """

    most: int
    limit_s: float
    _deadline: asyncio.TimerHandle
    idle_since: float | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._deadline = self.loop.call_later(self.limit_s, transport.abort)
        if len(self.connections) > self.most:
            self._close_one()

    def data_received(self, data: bytes) -> None:
        if self.idle_since is not None:
            self.idle_since = None
            self._abort_in(self.limit_s)
        super().data_received(data)

    def on_response_complete(self) -> None:
        super().on_response_complete()
        # uvicorn has no such timer if the connection is closing, or if the next request has already arrived.
        is_idle = self.timeout_keep_alive_task is not None
        self.idle_since = self.loop.time() if is_idle else None
        # When it closes an idle connection, uvicorn waits for ever for a client that does not read the response.
        self._abort_in(self.limit_s + (_IDLE_S if is_idle else 0))

    def connection_lost(self, exc: Exception | None) -> None:
        self._deadline.cancel()
        super().connection_lost(exc)

    def _abort_in(self, seconds: float) -> None:
        self._deadline.cancel()
        self._deadline = self.loop.call_later(seconds, self.transport.abort)

    def _close_one(self) -> None:
        """Closes the connection that has been idle for longest, or else this one."""
        idle = {
            each: each.idle_since
            for each in self.connections
            if isinstance(each, _BoundedProtocol) and each.idle_since is not None
        }
        closed = min(idle, key=idle.__getitem__, default=self)
        closed.transport.abort()
        # Further connections can arrive before its connection_lost is called.
        self.connections.discard(closed)


class _Server(uvicorn.Server):
    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leaves signals to the replica, which stops this server last."""
        yield
