"""A receiver process that needs little CPU time: it answers 204 to everything.

    python -m tests.system.runtime.sink MILESTONE...

It prints its port, and then one line for each milestone: how many requests it had when that many different jobs had
arrived.
"""

import asyncio
import sys

ANSWER = b"HTTP/1.1 204 No Content\r\n\r\n"


class Sink(asyncio.Protocol):
    """One connection. Understands only requests with Content-Length and Relay-Sequence."""

    seen: set[int] = set()  # noqa: RUF012 - shared by all connections
    requests = 0
    milestones = [int(each) for each in sys.argv[1:]]  # noqa: RUF012

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keeps the transport of a new connection."""
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        self.buffer = b""

    def data_received(self, data: bytes) -> None:
        """Answers each complete request."""
        self.buffer += data
        while (end := self.buffer.find(b"\r\n\r\n") + 4) > 3:
            head = self.buffer[:end].lower()
            end += number(head, b"\r\ncontent-length: ")
            if len(self.buffer) < end:
                return
            self.buffer = self.buffer[end:]
            self.transport.write(ANSWER)
            self.count(number(head, b"\r\nrelay-sequence: "))

    def count(self, sequence: int) -> None:
        """Counts a request, and prints the count at a milestone."""
        Sink.requests += 1
        self.seen.add(sequence)
        if self.milestones and len(self.seen) >= self.milestones[0]:
            self.milestones.pop(0)
            print(self.requests, flush=True)  # noqa: T201


def number(head: bytes, name: bytes) -> int:
    """The value of a numeric header."""
    start = head.index(name) + len(name)
    return int(head[start : head.index(b"\r\n", start)])


async def main() -> None:
    """Serves until killed."""
    server = await asyncio.get_running_loop().create_server(Sink, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)  # noqa: T201
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
