"""The customers' servers, within this process: one clock tells when a job was committed and when it arrived."""

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from tests.bench.arrivals import ANSWER
from tests.bench.receiver import LAST_ANSWER
from tests.bench.tls import Chain, served
from tests.stress.tenants.ledger import Ledger

_ORIGINS = 16


@dataclass
class Receivers:
    """Origins that answer, one that hangs and one that refuses connections. The first write to `ledger`.

    With a `chain`, those that answer speak TLS. Hosts with names of their own are all served on `hosts_port`.
    `destinations` has the settings of further configured destinations.
    """

    answering: list[str] = field(default_factory=list)
    hanging: str = ""
    refusing: str = ""
    ledger: Ledger = field(default_factory=Ledger)
    chain: Chain | None = None
    hosts_port: int = 0
    destinations: dict[str, dict[str, object]] = field(default_factory=dict)
    closes: bool = False


@contextlib.asynccontextmanager
async def receivers(chain: Chain | None = None, *, closes: bool = False) -> AsyncIterator[Receivers]:
    """Listens on 127.0.0.1. If it `closes` each connection, it also resumes no session."""
    found, loop = Receivers(chain=chain, closes=closes), asyncio.get_running_loop()
    context = chain.server(resumes=not closes) if chain else None
    with contextlib.ExitStack() as stack:
        for _ in range(_ORIGINS):
            server = await loop.create_server(lambda: served(_Connection(found), context), "127.0.0.1", 0, backlog=1024)
            stack.callback(server.close)
            address = _, found.hosts_port = server.sockets[0].getsockname()
            found.answering.append(_origin(address, "https" if chain else "http"))
        silent = await loop.create_server(asyncio.Protocol, "127.0.0.1", 0, backlog=1024)
        stack.callback(silent.close)
        found.hanging = _origin(silent.sockets[0].getsockname())
        bound = stack.enter_context(socket.socket())
        bound.bind(("127.0.0.1", 0))
        found.refusing = _origin(bound.getsockname())
        yield found


def _origin(address: tuple[str, int], scheme: str = "http") -> str:
    return f"{scheme}://{address[0]}:{address[1]}"


class _Connection(asyncio.Protocol):
    """Knows just enough HTTP/1.1 for a client that sends Content-Length."""

    def __init__(self, owner: Receivers) -> None:
        self._owner = owner
        self._buffer = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        now_s = time.monotonic()
        self._buffer += data
        while (start := self._buffer.find(b"\r\n\r\n") + 4) > 3:
            request, *lines = self._buffer[: start - 4].split(b"\r\n")
            headers = {name.lower(): value for name, _, value in (line.partition(b": ") for line in lines)}
            end = start + int(headers[b"content-length"])
            if len(self._buffer) < end:
                return
            body, self._buffer = self._buffer[start:end], self._buffer[end:]
            self._owner.ledger.record(request.split()[1].decode(), headers, body, now_s)
            self._transport.write(LAST_ANSWER if self._owner.closes else ANSWER)
