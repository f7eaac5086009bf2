"""A receiver that tracks jobs per database, because different databases reuse the same job ids."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from benchmarks.kit.ledger import Ledger
from tests.support.sink import RESPONSE, Sink, header, listening


class DatabaseLedger(Ledger):
    """Identifies a job by (database, id). Each job's topic is the name of the database it was inserted into."""

    def __init__(self, *, named: bool) -> None:
        super().__init__()
        self._named = named
        #: The receiver's response time.
        self.delay_s = 0.0
        self.in_flight = self.peak_in_flight = 0
        #: Counts requests whose Relay-Database header is wrong, missing, or present despite a single database.
        self.misnamed = 0

    def counts(self) -> dict[str, int]:
        return {**super().counts(), "misnamed": self.misnamed}

    @contextlib.asynccontextmanager
    async def served(self) -> AsyncIterator[str]:
        """Runs the receiver, and yields its URL."""
        async with listening(self._handle) as port:
            yield f"http://127.0.0.1:{port}/"

    def _handle(self, sink: Sink, head: bytes, _request: bytes) -> None:
        topic = header(head, b"relay-topic")
        job = topic.decode(), int(header(head, b"relay-sequence"))
        self.record(job, header(head, b"relay-entity-key") or None, sink.at_s)
        self.misnamed += header(head, b"relay-database") != (topic if self._named else b"")
        self.in_flight += 1
        self.peak_in_flight = max(self.peak_in_flight, self.in_flight)
        if self.delay_s:
            asyncio.get_running_loop().call_later(self.delay_s, self._respond, sink)
        else:
            self._respond(sink)

    def _respond(self, sink: Sink) -> None:
        self.in_flight -= 1
        sink.transport.write(RESPONSE)
