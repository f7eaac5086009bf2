"""The receiver of every side: answers each POST with 204 after `delay_ms`, at a fraction of any client's cost.

It counts what arrives by Idempotency-Key, so that a side that delivers less, or twice, cannot win. `GET /` answers
with the counts and forgets them; `GET /count` only answers. After a POST to a path that begins with /close, the client
has to close the connection.
"""

import argparse
import asyncio
import json
import resource
import ssl
import sys
from pathlib import Path

from tests.bench.tls import Chain, Served, key_shares, served

ANSWER = b"HTTP/1.1 204 No Content\r\nContent-Length: 0\r\n\r\n"
LAST_ANSWER = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n"


class Counter:
    """What has arrived since it was last asked."""

    def __init__(self) -> None:
        self.requests = 0
        self.keys: set[bytes] = set()
        self.handshakes = self.resumed = 0
        self.hello = b""

    def report(self, *, forget: bool) -> bytes:
        counts = {"requests": self.requests, "keys": len(self.keys)}
        tls = {"handshakes": self.handshakes, "resumed": self.resumed, "key_shares": key_shares(self.hello)}
        body = json.dumps(counts | tls).encode()
        if forget:
            self.requests, self.keys, self.handshakes, self.resumed = 0, set(), 0, 0
        return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)


class Connection(asyncio.Protocol):
    """One kept connection; it reads just enough HTTP/1.1 for well-behaved clients."""

    def __init__(self, counter: Counter, delay_s: float) -> None:
        self._counter = counter
        self._delay_s = delay_s
        self._buffer = bytearray()
        self._is_new = True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        if self._is_new and isinstance(self._transport, Served):
            self._counter.handshakes += 1
            self._counter.resumed += self._transport.resumed
            self._counter.hello = self._transport.hello
        self._is_new = False
        self._buffer += data
        while (head_end := self._buffer.find(b"\r\n\r\n")) >= 0:
            head = bytes(self._buffer[:head_end]).lower()
            length = int(_header(head, b"content-length") or 0)
            if len(self._buffer) < head_end + 4 + length:
                return
            del self._buffer[: head_end + 4 + length]
            if head.startswith(b"get"):
                self._transport.write(self._counter.report(forget=not head.startswith(b"get /count")))
                continue
            self._counter.requests += 1
            self._counter.keys.add(_header(head, b"idempotency-key"))
            answer = LAST_ANSWER if head.startswith(b"post /close") else ANSWER
            if self._delay_s:
                asyncio.get_running_loop().call_later(self._delay_s, self._transport.write, answer)
            else:
                self._transport.write(answer)


def _header(head: bytes, name: bytes) -> bytes:
    start = head.find(b"\r\n" + name + b":")
    return head[start + len(name) + 3 :].split(b"\r\n", 1)[0].strip() if start >= 0 else b""


def allow_all_files() -> None:
    """Raises the soft limit of open files, since a receiver has the other end of thousands of connections."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


async def serve(delay_ms: float, context: ssl.SSLContext | None) -> None:
    """Serves until its standard input ends; the first line of output is the port."""
    counter, loop = Counter(), asyncio.get_running_loop()
    server = await loop.create_server(
        lambda: served(Connection(counter, delay_ms / 1000), context), "127.0.0.1", 0, backlog=4096
    )
    print(server.sockets[0].getsockname()[1], flush=True)
    await loop.run_in_executor(None, sys.stdin.read)
    server.close()


def main() -> None:
    """Serves as the command line says."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("delay_ms", type=float)
    parser.add_argument("--chain", type=Path, help="serve TLS with the certificates in this folder")
    parser.add_argument("--resumes", action="store_true", help="issue tickets, and resume their sessions")
    arguments = parser.parse_args()
    context = None
    if arguments.chain:
        context = Chain(arguments.chain).server(resumes=arguments.resumes)
        allow_all_files()
    asyncio.run(serve(arguments.delay_ms, context))


if __name__ == "__main__":
    main()
