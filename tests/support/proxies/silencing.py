"""A proxy that counts round trips and can blackhole connections: both ends stay connected, but no data is forwarded."""

import asyncio
import contextlib
from types import TracebackType

from tests.support.proxies.tcp import TcpProxy


class SilencingProxy(TcpProxy):
    """Forwards all traffic until `silence` is called.

    A silenced connection still acknowledges TCP segments, so neither keepalives nor `tcp_user_timeout` detect the
    failure. This resembles a hung server, or a load balancer that has lost its backend.
    """

    def __init__(self, to: int, port: int = 0) -> None:
        super().__init__(to, port)
        self.silenced = 0
        #: How many times a client sent data after a server reply, over all connections.
        self.round_trips = 0
        self._server_sent_last = True
        self._carrying: set[asyncio.Task[None]] = set()
        self._ends: list[asyncio.StreamWriter] = []

    def silence(self) -> None:
        """Stops forwarding data on all open connections. New connections are not affected."""
        self.silenced += len(self._carrying) // 2
        for task in self._carrying:
            task.cancel()

    def cut(self) -> None:
        """Closes every connection."""
        for end in self._ends:
            end.close()

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.to)
        self._ends += [writer, far_writer]
        for source, sink, there in ((reader, far_writer, True), (far_reader, writer, False)):
            task = asyncio.create_task(self._carry(source, sink, there=there))
            self._carrying.add(task)
            task.add_done_callback(self._carrying.discard)

    async def _carry(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, *, there: bool) -> None:
        with contextlib.suppress(ConnectionError):
            while data := await source.read(1 << 16):
                self.round_trips += there and self._server_sent_last
                self._server_sent_last = not there
                sink.write(data)
                await sink.drain()
        sink.close()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.silence()
        self.cut()
        await super().__aexit__(kind, error, trace)
