"""A receiver in the benchmark's process that keeps the jobs of each database apart, although their ids are the same."""

import asyncio
import contextlib
import time
from collections import defaultdict
from collections.abc import AsyncIterator

from tests.bench.arrivals import ANSWER


class Ledger:
    """What has arrived. The topic of a job is the name of the database into which it was inserted."""

    def __init__(self, *, named: bool) -> None:
        self._named = named
        #: How long the receiver takes for a request.
        self.delay_s = 0.0
        #: When each job arrived first, by database and id, on the monotonic clock.
        self.at_s: defaultdict[str, dict[int, float]] = defaultdict(dict)
        self.last_s = 0.0
        self.arrived = self.inversions = self.in_flight = self.most_in_flight = 0
        #: Requests whose Relay-Database is wrong, missing, or there although the replica has a single database.
        self.misnamed = 0
        self._newest: dict[tuple[str, bytes], int] = {}

    def record(self, head: bytes) -> None:
        """Counts a request, whose head is in lower case."""
        topic, job = _header(head, b"relay-topic"), int(_header(head, b"relay-sequence"))
        database, self.last_s = topic.decode(), time.monotonic()
        self.in_flight += 1
        self.most_in_flight = max(self.most_in_flight, self.in_flight)
        self.misnamed += _header(head, b"relay-database") != (topic if self._named else b"")
        if job in self.at_s[database]:
            return
        self.at_s[database][job] = self.last_s
        self.arrived += 1
        if entity := _header(head, b"relay-entity-key"):
            self.inversions += job < self._newest.get((database, entity), 0)
            self._newest[database, entity] = job

    @contextlib.asynccontextmanager
    async def served(self) -> AsyncIterator[str]:
        """Serves the receiver; its URL."""
        server = await asyncio.get_running_loop().create_server(lambda: _Connection(self), "127.0.0.1", 0, backlog=1024)
        with contextlib.closing(server):
            yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"


class _Connection(asyncio.Protocol):
    """Knows just enough HTTP/1.1 for a client that sends Content-Length."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._buffer = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        while (end := self._buffer.find(b"\r\n\r\n") + 4) > 3:
            head = self._buffer[:end].lower()
            end += int(_header(head, b"content-length"))
            if len(self._buffer) < end:
                return
            self._buffer = self._buffer[end:]
            self._ledger.record(head)
            if self._ledger.delay_s:
                asyncio.get_running_loop().call_later(self._ledger.delay_s, self._answer)
            else:
                self._answer()

    def _answer(self) -> None:
        self._ledger.in_flight -= 1
        self._transport.write(ANSWER)


def _header(head: bytes, name: bytes) -> bytes:
    start = head.find(b"\r\n" + name + b": ")
    return head[start + len(name) + 4 : head.index(b"\r\n", start + 2)] if start >= 0 else b""
