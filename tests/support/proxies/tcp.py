"""The base class of the TCP proxies that simulate network failures."""

import asyncio
from types import TracebackType
from typing import Self


class TcpProxy:
    """An async context manager that listens on `port` (default: a free port) and proxies to the local port `to`.

    Subclasses implement the forwarding in `_connected`.
    """

    def __init__(self, to: int, port: int = 0) -> None:
        self.to = to
        self.port = port
        self._server: asyncio.Server | None = None

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Forwards the data of a new connection."""
        raise NotImplementedError

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._connected, "127.0.0.1", self.port)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._server is not None:
            self._server.close()
