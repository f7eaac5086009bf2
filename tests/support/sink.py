"""A minimal HTTP receiver that uses far less CPU than any client. Run it with `listening`, or as its own process.

The process responds to each POST with 204 after `delay_ms`. It counts requests and distinct Idempotency-Key values, so
that a benchmark can detect missing and duplicate deliveries. `GET /` returns the counts and resets them. `GET /count`
returns them without a reset. A POST to a path that starts with /close gets a `Connection: close` response.
"""

import argparse
import asyncio
import contextlib
import json
import resource
import ssl
import sys
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from tests.support.tls import TlsServerProtocol, key_exchange, server_context, wrap_tls

RESPONSE = b"HTTP/1.1 204 No Content\r\n\r\n"
RESPONSE_WITH_LENGTH = b"HTTP/1.1 204 No Content\r\nContent-Length: 0\r\n\r\n"
CLOSING_RESPONSE = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n"

#: Called with the connection to respond on, the request's header section in lowercase, and the whole raw request.
RequestHandler = Callable[["Sink", bytes, bytes], None]


class Sink(asyncio.Protocol):
    """One connection, with a minimal HTTP/1.1 parser that requires Content-Length for request bodies.

    `at_s` is the monotonic time at which data last arrived. `is_new` is true until the first request has been handled.
    """

    def __init__(self, take: RequestHandler) -> None:
        self.at_s = 0.0
        self.is_new = True
        self._take = take
        # The chunks of an incomplete request. They are joined at the end, so that a large body is copied only once.
        self._pieces: list[bytes] = []
        self._missing = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.at_s = time.monotonic()
        if self._pieces:
            self._pieces.append(data)
            self._missing -= len(data)
            if self._missing > 0:
                return
            data, self._pieces = b"".join(self._pieces), []
        while data:
            start = data.find(b"\r\n\r\n") + 4
            head = data[:start].lower()
            _, found, rest = head.partition(b"\r\ncontent-length:")  # faster than calling `header`
            end = start + int(rest[: rest.index(b"\r")]) if found else start
            if start < 4 or len(data) < end:
                self._pieces, self._missing = [data], end - len(data)
                return
            self._take(self, head, data[:end])
            data, self.is_new = data[end:], False


def header(head: bytes, name: bytes) -> bytes:
    """Returns the value of a header, or empty bytes if the header is missing."""
    start = head.find(b"\r\n%b:" % name)
    return head[start + len(name) + 3 : head.index(b"\r\n", start + 2)].strip() if start >= 0 else b""


def split_request(request: bytes) -> tuple[bytes, list[tuple[str, str]], bytes]:
    """Splits a request into request line, headers and body without an HTTP library, which might normalize them."""
    head, _, body = request.partition(b"\r\n\r\n")
    first, *lines = head.split(b"\r\n")
    return first, [(name, value) for name, _, value in (line.decode("latin-1").partition(": ") for line in lines)], body


@contextlib.asynccontextmanager
async def listening(
    take: RequestHandler, tls: ssl.SSLContext | None = None, *, backlog: int = 1024
) -> AsyncIterator[int]:
    """Listens on a free port of 127.0.0.1, calls `take` for each request, and yields the port."""
    loop = asyncio.get_running_loop()
    server = await loop.create_server(lambda: wrap_tls(Sink(take), tls), "127.0.0.1", 0, backlog=backlog)
    with contextlib.closing(server):
        yield server.sockets[0].getsockname()[1]


class Counter:
    """Responds to requests, and counts requests, idempotency keys and TLS handshakes since the last reset."""

    def __init__(self, delay_s: float) -> None:
        self._delay_s = delay_s
        self.requests = 0
        self.keys: set[bytes] = set()
        self.handshakes = self.resumed = 0
        self.key_exchanges: set[str] = set()

    def take(self, sink: Sink, head: bytes, _request: bytes) -> None:
        transport = sink.transport
        if sink.is_new and isinstance(transport, TlsServerProtocol):
            self.handshakes += 1
            self.resumed += transport.resumed
            self.key_exchanges.add(key_exchange(transport.server_hello))
        if head.startswith(b"get"):
            transport.write(self.report(forget=not head.startswith(b"get /count")))
            return
        self.requests += 1
        self.keys.add(header(head, b"idempotency-key"))
        response = CLOSING_RESPONSE if head.startswith(b"post /close") else RESPONSE_WITH_LENGTH
        if self._delay_s:
            asyncio.get_running_loop().call_later(self._delay_s, transport.write, response)
        else:
            transport.write(response)

    def report(self, *, forget: bool) -> bytes:
        counts = {"requests": self.requests, "keys": len(self.keys)}
        tls = {"handshakes": self.handshakes, "resumed": self.resumed, "key_exchanges": sorted(self.key_exchanges)}
        body = json.dumps(counts | tls).encode()
        if forget:
            self.requests, self.keys, self.handshakes, self.resumed = 0, set(), 0, 0
            self.key_exchanges = set()
        return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)


def raise_open_file_limit() -> None:
    """Raises the soft limit on open files to the hard limit, because a receiver may have thousands of connections."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


async def serve(delay_ms: float, tls: ssl.SSLContext | None) -> None:
    """Prints the port, and serves until standard input is closed."""
    async with listening(Counter(delay_ms / 1000).take, tls, backlog=4096) as port:
        print(port, flush=True)  # noqa: T201
        await asyncio.to_thread(sys.stdin.read)


def main() -> None:
    """Parses the command line, and runs the receiver."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("delay_ms", type=float)
    parser.add_argument("--certificate", type=Path, help="serve TLS with the key and the certificates in this file")
    parser.add_argument("--resumes", action="store_true", help="issue tickets, and resume their sessions")
    arguments = parser.parse_args()
    tls = None
    if arguments.certificate:
        tls = server_context(arguments.certificate, resumes=arguments.resumes)
        raise_open_file_limit()
    asyncio.run(serve(arguments.delay_ms, tls))


if __name__ == "__main__":
    main()
