"""A TCP proxy that adds network latency. It runs in its own process, so a busy test cannot add to the delay."""

import asyncio
import contextlib
import signal
import sys
import time
from collections.abc import Iterator

from relay.local.sandbox import Sandbox, log_tail
from tests.support.ports import free_port, is_listening
from tests.support.program import environment_with
from tests.support.proxies.tcp import TcpProxy
from tests.support.waiting import eventually_sync

# The maximum number of chunks in transit per direction. Beyond it, the sender blocks, as with a full TCP window.
_WINDOW = 256


class LatencyProxy(TcpProxy):
    """Delays all data, and the closing of a connection, by half of `round_trip_ms` in each direction."""

    def __init__(self, to: int, port: int, round_trip_ms: float) -> None:
        super().__init__(to, port)
        self._delay_s = round_trip_ms / 2000

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.to)
            await asyncio.gather(self._carry(reader, far_writer), self._carry(far_reader, writer))

    async def _carry(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        under_way = asyncio.Queue[tuple[float, bytes]](_WINDOW)

        async def read() -> None:
            with contextlib.suppress(OSError):
                while data := await source.read(1 << 16):
                    await under_way.put((time.monotonic() + self._delay_s, data))
            await under_way.put((time.monotonic() + self._delay_s, b""))

        reading = asyncio.create_task(read())
        with contextlib.closing(sink), contextlib.suppress(OSError):
            while True:
                due_s, data = await under_way.get()
                await asyncio.sleep(due_s - time.monotonic())
                if not data:
                    break
                sink.write(data)
                await sink.drain()
        reading.cancel()


@contextlib.contextmanager
def add_latency(sandbox: Sandbox, to: int, round_trip_ms: float) -> Iterator[int]:
    """Yields a local port that forwards to the port `to` with `round_trip_ms` of latency, or `to` itself for 0 ms."""
    if not round_trip_ms:
        yield to
        return
    port = free_port()
    log = sandbox.path / f"distance-{port}.log"
    argv = [sys.executable, "-m", __name__, str(to), str(port), str(round_trip_ms)]
    proxy = sandbox.start(argv, log=log, env=environment_with())
    try:
        eventually_sync(lambda: is_listening(port) or proxy.poll() is not None, "the proxy")
        assert proxy.poll() is None, log_tail(log)
        yield port
    finally:
        sandbox.stop(proxy, signal.SIGKILL, fallback=signal.SIGKILL)


async def _serve(to: str, port: str, round_trip_ms: str) -> None:
    async with LatencyProxy(int(to), int(port), float(round_trip_ms)):
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_serve(*sys.argv[1:]))
