"""A receiver inside the benchmark process, so that commit and arrival times come from the same clock."""

from types import TracebackType
from typing import Self

from tests.support.sink import RESPONSE, Sink, header, listening

HANGING_PATH = "/hanging"


class Arrivals:
    """An async context manager. `at_s` maps each job id to the monotonic time of its first arrival.

    While `hang` is set, requests to `HANGING_PATH` are counted in `hung`, and get no response until `release`.
    """

    def __init__(self) -> None:
        self.at_s: dict[int, float] = {}
        self.hang = False
        self.hung = 0
        self._waiting: list[Sink] = []

    def url(self, path: str) -> str:
        """Returns the URL of `path` on this receiver."""
        return f"http://127.0.0.1:{self._port}{path}"

    def release(self) -> None:
        """Responds to the hanging requests, and stops delaying new ones."""
        self.hang = False
        for sink in self._waiting:
            if not sink.transport.is_closing():
                sink.transport.write(RESPONSE)
        self._waiting.clear()

    async def __aenter__(self) -> Self:
        self._listening = listening(self._handle)
        self._port = await self._listening.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._listening.__aexit__(kind, error, trace)

    def _handle(self, sink: Sink, head: bytes, _request: bytes) -> None:
        self.at_s.setdefault(int(header(head, b"relay-sequence")), sink.at_s)
        if self.hang and head.startswith(b"post " + HANGING_PATH.encode()):
            self.hung += 1
            self._waiting.append(sink)
        else:
            sink.transport.write(RESPONSE)
