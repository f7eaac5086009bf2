"""An httpx transport over the relay's connections, for requests other than deliveries, such as token requests."""

import asyncio
import ssl

import httpx

from relay.http.connections.dial import Dialer, authority
from relay.http.connections.pool import Pool
from relay.http.connections.resolver import Resolver
from relay.http.connections.response_parser import MAX_READ_BYTES
from relay.http.resources.cpu_wait import CpuWait
from relay.http.tls.handshakes import HandshakeScheduler
from relay.http.transport import Transport, request_preamble
from relay.model.delivery import ErrorClass, RequestError, RequestResult, Response
from relay.model.destination import Destination

_HTTPX_ERRORS = {
    ErrorClass.WRITE: httpx.WriteError,
    ErrorClass.READ: httpx.ReadError,
    ErrorClass.PROTOCOL: httpx.ProtocolError,
}
# Headers dropped from requests and responses. The relay handles message framing and decompression itself, and can
# decompress only gzip and deflate.
_DROPPED_REQUEST_HEADERS = {b"host", b"content-length", b"transfer-encoding", b"accept-encoding"}
_DROPPED_RESPONSE_HEADERS = {b"content-length", b"transfer-encoding", b"content-encoding"}


class ClientTransport(httpx.AsyncBaseTransport):
    """Sends requests to any URL with the egress policy, TLS settings, proxy and deadline of `destination`.

    At most 64 KiB of a response are read. HEAD is not supported.
    """

    def __init__(
        self,
        destination: Destination,
        *,
        context: ssl.SSLContext,
        resolver: Resolver,
        pool: Pool,
        handshakes: HandshakeScheduler,
    ) -> None:
        self._destination = destination
        self._proxy = None if destination.proxy is None else httpx.URL(destination.proxy)
        self._context = context
        self._resolver = resolver
        self._pool = pool
        self._handshakes = handshakes
        self._transports: dict[tuple[str, str], Transport] = {}
        self._waits: set[CpuWait] = set()
        self._waited_s = 0.0

    @property
    def waited_s(self) -> float:
        """The total time that this transport's requests have spent in this process's TLS handshake queues."""
        return self._waited_s + sum(wait.spent_s for wait in self._waits)

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        """Sends one request.

        Raises ShortageError or httpx.TransportError. Error messages omit the URL's path and query, which may be secret.
        """
        destination = self._destination
        until_s = asyncio.get_running_loop().time() + destination.deadline_s
        wait = CpuWait(destination)
        self._waits.add(wait)
        try:
            result = await self.send(request, until_s, wait)
        except TimeoutError as phase:
            text = f"timed out after {destination.deadline_s} s {phase}"
            raise httpx.TimeoutException(text, request=request) from None
        finally:
            self._waits.remove(wait)
            self._waited_s += wait.spent_s
        if isinstance(result, RequestError):
            raise _HTTPX_ERRORS.get(result.error_class, httpx.ConnectError)(result.detail, request=request)
        return to_httpx_response(result)

    async def send(self, request: httpx.Request, until_s: float, wait: CpuWait) -> RequestResult:
        """Sends one request with `Transport.post`. Raises httpx.LocalProtocolError for HEAD or an invalid header."""
        body = await request.aread()
        lines = [
            b"%b: %b\r\n" % pair for pair in request.headers.raw if pair[0].lower() not in _DROPPED_REQUEST_HEADERS
        ]
        if any(line.count(b"\n") > 1 for line in lines) or request.method == "HEAD":
            raise httpx.LocalProtocolError("a header has a line break, or the method is HEAD", request=request)
        head = request_preamble(request.method, request.url, self._proxy).encode("ascii") + b"".join(lines)
        return await self._transport(request.url).post(
            head + b"Content-Length: %d\r\n\r\n" % len(body),
            body,
            connect_timeout_s=self._destination.connect_timeout_s,
            until_s=until_s,
            wait=wait,
        )

    def close(self) -> None:
        """Closes idle connections now, and busy connections when their requests end."""
        for transport in self._transports.values():
            transport.close()

    def replace_context(self, context: ssl.SSLContext) -> None:
        """Makes later requests use new connections with this TLS context."""
        self.close()
        self._context, self._transports = context, {}

    async def aclose(self) -> None:
        """Implements httpx's asynchronous close by calling `close`."""
        self.close()

    def _transport(self, url: httpx.URL) -> Transport:
        origin = url.scheme, authority(url)
        if origin not in self._transports:
            dialer = Dialer(
                url,
                self._proxy,
                context=self._context,
                policy=self._destination.egress,
                resolver=self._resolver,
                pool=self._pool,
                handshakes=self._handshakes,
                body_bytes=MAX_READ_BYTES,
            )
            max_age_s = self._destination.connection_max_age_s
            self._transports[origin] = Transport(dialer, self._pool, self._handshakes, max_age_s)
        return self._transports[origin]


class _Response(httpx.Response):
    @property
    def has_redirect_location(self) -> bool:
        """Always False. Otherwise httpx parses Location even with redirects disabled, and raises if it is invalid."""
        return False


def to_httpx_response(response: Response) -> httpx.Response:
    """Converts a `Response`, whose body is already decompressed, to an `httpx.Response`."""
    # Pass repeated headers separately, because cookies and authentication challenges contain commas themselves.
    repeated = response.repeated_headers or {}
    pairs = [(name, value) for name, joined in response.headers.items() for value in repeated.get(name, (joined,))]
    # Restore the original bytes: the parser decoded the headers as Latin-1, and httpx would encode strings as ASCII.
    raw = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in pairs]
    return _Response(
        response.status,
        headers=[pair for pair in raw if pair[0] not in _DROPPED_RESPONSE_HEADERS],
        content=response.body,
    )
