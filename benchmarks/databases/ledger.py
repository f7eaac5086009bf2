"""A receiver in the benchmark's process that keeps the jobs of each database apart, although their ids are the same."""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator

from tests.support.sink import ANSWER, Sink, header, listening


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

    def record(self, head: bytes, now_s: float) -> None:
        """Counts a request, whose head is in lower case."""
        topic, job = header(head, b"relay-topic"), int(header(head, b"relay-sequence"))
        database, self.last_s = topic.decode(), now_s
        self.in_flight += 1
        self.most_in_flight = max(self.most_in_flight, self.in_flight)
        self.misnamed += header(head, b"relay-database") != (topic if self._named else b"")
        if job in self.at_s[database]:
            return
        self.at_s[database][job] = self.last_s
        self.arrived += 1
        if entity := header(head, b"relay-entity-key"):
            self.inversions += job < self._newest.get((database, entity), 0)
            self._newest[database, entity] = job

    @contextlib.asynccontextmanager
    async def served(self) -> AsyncIterator[str]:
        """Serves the receiver; its URL."""
        async with listening(self._take) as port:
            yield f"http://127.0.0.1:{port}/"

    def _take(self, sink: Sink, head: bytes, _request: bytes) -> None:
        self.record(head, sink.at_s)
        if self.delay_s:
            asyncio.get_running_loop().call_later(self.delay_s, self._answer, sink)
        else:
            self._answer(sink)

    def _answer(self, sink: Sink) -> None:
        self.in_flight -= 1
        sink.transport.write(ANSWER)
