"""The HTTP servers. `relay.runtime.run` lists the routes of the replica's, and the portal has another.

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
    """Like `serve`, but it keeps at most `connections`, and closes one whose request takes `request_s`."""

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
    """uvicorn alone accepts any number of connections, and waits for ever for the end of a request."""

    most: int
    limit_s: float
    _deadline: asyncio.TimerHandle

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._deadline = self.loop.call_later(self.limit_s, transport.abort)
        if len(self.connections) > self.most:
            transport.abort()

    def on_response_complete(self) -> None:
        self._deadline.cancel()
        self._deadline = self.loop.call_later(self.limit_s, self.transport.abort)
        super().on_response_complete()

    def connection_lost(self, exc: Exception | None) -> None:
        self._deadline.cancel()
        super().connection_lost(exc)


class _Server(uvicorn.Server):
    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leaves signals to the replica, which stops this server last."""
        yield
