"""The customers' receivers, which run in this process so that commit and arrival times come from the same clock."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from benchmarks.kit.tls import CertChain
from benchmarks.tenants.ledger import TenantLedger
from tests.support.sink import CLOSING_RESPONSE, RESPONSE, Sink, header, listening

_ORIGINS = 16
_SIGNING = (b"webhook-id", b"webhook-timestamp", b"webhook-signature")


@dataclass
class Receivers:
    """Working origins that record to `ledger`, plus one origin that hangs and one that refuses connections.

    With `chain`, the working origins use TLS. All hosts with distinct names are served on `hosts_port`. `destinations`
    contains the settings of additional configured destinations.
    """

    working: list[str] = field(default_factory=list)
    hanging: str = ""
    refusing: str = ""
    ledger: TenantLedger = field(default_factory=TenantLedger)
    chain: CertChain | None = None
    hosts_port: int = 0
    destinations: dict[str, dict[str, object]] = field(default_factory=dict)
    closes: bool = False

    def take(self, sink: Sink, head: bytes, request: bytes) -> None:
        """Records a request, and responds with 204."""
        # Use the original headers, because lowercasing would corrupt the signature.
        sent, body = request[: len(head)], request[len(head) :]
        headers = {name: header(sent, name) for name in _SIGNING}
        self.ledger.take(sent.split(b" ", 2)[1].decode(), headers, body, sink.at_s)
        sink.transport.write(CLOSING_RESPONSE if self.closes else RESPONSE)


@contextlib.asynccontextmanager
async def receivers(chain: CertChain | None = None, *, closes: bool = False) -> AsyncIterator[Receivers]:
    """Runs the receivers on 127.0.0.1. With `closes`, they close every connection and resume no TLS session."""
    found, loop = Receivers(chain=chain, closes=closes), asyncio.get_running_loop()
    context = chain.server(resumes=not closes) if chain else None
    async with contextlib.AsyncExitStack() as stack:
        for _ in range(_ORIGINS):
            found.hosts_port = await stack.enter_async_context(listening(found.take, context))
            found.working.append(_origin(("127.0.0.1", found.hosts_port), "https" if chain else "http"))
        silent = await loop.create_server(asyncio.Protocol, "127.0.0.1", 0, backlog=1024)
        stack.callback(silent.close)
        found.hanging = _origin(silent.sockets[0].getsockname())
        bound = stack.enter_context(socket.socket())
        bound.bind(("127.0.0.1", 0))
        found.refusing = _origin(bound.getsockname())
        yield found


def _origin(address: tuple[str, int], scheme: str = "http") -> str:
    return f"{scheme}://{address[0]}:{address[1]}"
