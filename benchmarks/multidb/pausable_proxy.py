"""A proxy that makes a server temporarily unresponsive."""

import asyncio
import contextlib

from tests.support.proxies.silencing import SilencingProxy


class PausableProxy(SilencingProxy):
    """Pauses forwarding on existing and new connections while the event `open` is clear. No data is lost."""

    def __init__(self, to: int) -> None:
        super().__init__(to)
        self.open = asyncio.Event()
        self.open.set()

    async def _carry(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, **_: bool) -> None:
        with contextlib.suppress(ConnectionError):
            while data := await source.read(1 << 16):
                await self.open.wait()
                sink.write(data)
                await sink.drain()
        sink.close()
