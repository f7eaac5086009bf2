"""The servers of the leak test: HTTPS receivers and a trace collector, which keep almost no state per request."""

import asyncio
import collections
import contextlib
import random
import re
import ssl
from collections.abc import AsyncIterator

from tests.support.certificate_authority import CertificateAuthority
from tests.support.sink import CLOSING_RESPONSE, RESPONSE, RequestHandler, Sink

_NUMBER = re.compile(rb'\r\n\r\n{"n": (\d+)')
_ERROR = b"HTTP/1.1 500 Oops\r\nContent-Length: 4\r\n\r\noops"
#: The relative frequency of each reaction of the unreliable receiver.
_REACTIONS = {"accepted": 8_700, "closed": 1_200, "errors": 60, "resets": 30, "malformed": 9, "timeouts": 1}
_REJECTED_HANDSHAKE_SHARE = 0.02


class Receivers:
    """A healthy receiver, an unreliable receiver and a collector. Each job's payload has its number in `n`."""

    def __init__(self, authority: CertificateAuthority, jobs: int, rng: random.Random) -> None:
        self.counts = collections.Counter[str]()
        #: Whether the collector closes each connection instead of responding.
        self.collector_fails = False
        self.healthy = self.unreliable = self.collector = ""
        self._authority = authority
        self._rng = rng
        self._is_delivered = bytearray(jobs)

    @contextlib.asynccontextmanager
    async def serve(self) -> AsyncIterator[None]:
        """Starts the servers, and sets their URLs."""
        rejecting = self._authority.server("127.0.0.1")
        rejecting.sni_callback = self._maybe_reject
        async with (
            _listen(self._accept, self._authority.server("127.0.0.1")) as self.healthy,
            _listen(self._misbehave, rejecting) as self.unreliable,
            _listen(self._collect, None) as self.collector,
        ):
            yield

    def _accept(self, sink: Sink, _head: bytes, request: bytes, response: bytes = RESPONSE) -> None:
        found = _NUMBER.search(request)
        assert found is not None
        number = int(found[1])
        self.counts["TLS connections"] += sink.is_new
        self.counts["delivered"] += not self._is_delivered[number]
        self._is_delivered[number] = True
        sink.transport.write(response)

    def _misbehave(self, sink: Sink, head: bytes, request: bytes) -> None:
        [reaction] = self._rng.choices(list(_REACTIONS), list(_REACTIONS.values()))
        self.counts[reaction] += 1
        match reaction:
            case "accepted":
                self._accept(sink, head, request)
            case "closed":
                self._accept(sink, head, request, CLOSING_RESPONSE)
                sink.transport.close()
            case "errors":
                sink.transport.write(_ERROR)
            case "resets":
                sink.transport.abort()
            case "malformed":
                sink.transport.write(b"not HTTP\r\n\r\n")

    def _maybe_reject(self, *_hello: object) -> int | None:
        if self._rng.random() >= _REJECTED_HANDSHAKE_SHARE:
            return None
        self.counts["rejected handshakes"] += 1
        return ssl.ALERT_DESCRIPTION_INTERNAL_ERROR

    def _collect(self, sink: Sink, _head: bytes, _request: bytes) -> None:
        self.counts["failed exports" if self.collector_fails else "exports"] += 1
        if self.collector_fails:
            sink.transport.abort()
        else:
            sink.transport.write(RESPONSE)


@contextlib.asynccontextmanager
async def _listen(take: RequestHandler, tls: ssl.SSLContext | None) -> AsyncIterator[str]:
    """Yields the URL of a server. It uses asyncio's TLS, which sends close_notify as production servers do."""
    server = await asyncio.get_running_loop().create_server(lambda: Sink(take), "127.0.0.1", 0, ssl=tls, backlog=1024)
    with contextlib.closing(server):
        yield f"{'https' if tls else 'http'}://127.0.0.1:{server.sockets[0].getsockname()[1]}"
