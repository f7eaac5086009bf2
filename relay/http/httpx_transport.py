"""Lets httpx send over the relay's own connections, for all requests that are not deliveries."""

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

_ERRORS = {
    ErrorClass.WRITE: httpx.WriteError,
    ErrorClass.READ: httpx.ReadError,
    ErrorClass.PROTOCOL: httpx.ProtocolError,
}
# The relay writes the first group itself, and decodes only gzip and deflate.
_NOT_SENT = {b"host", b"content-length", b"transfer-encoding", b"accept-encoding"}
_NOT_RETURNED = {b"content-length", b"transfer-encoding", b"content-encoding"}


class ClientTransport(httpx.AsyncBaseTransport):
    """Sends to any URL as deliveries to `destination` are sent: under its egress policy, TLS, proxy and deadline.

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
        """The total seconds that this transport's requests have waited for the replica's CPU."""
        return self._waited_s + sum(each.spent_s for each in self._waits)

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        """Send one request. Raises ShortageError, or httpx.TransportError with no part of the URL but its host."""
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
            raise _ERRORS.get(result.error_class, httpx.ConnectError)(result.detail, request=request)
        return to_httpx_response(result)

    async def send(self, request: httpx.Request, until_s: float, wait: CpuWait) -> RequestResult:
        """Send one request as `Transport.post` does. Also raises httpx.LocalProtocolError if it cannot be written."""
        body = await request.aread()
        lines = [b"%b: %b\r\n" % pair for pair in request.headers.raw if pair[0].lower() not in _NOT_SENT]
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
        """Close idle connections now, and the others when their requests have ended."""
        for transport in self._transports.values():
            transport.close()

    async def aclose(self) -> None:
        """Close, as httpx asks for it."""
        self.close()

    def _transport(self, url: httpx.URL) -> Transport:
        origin = url.scheme, authority(url)
        if origin not in self._transports:
            dialler = Dialer(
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
            self._transports[origin] = Transport(dialler, self._pool, self._handshakes, max_age_s)
        return self._transports[origin]


class _Response(httpx.Response):
    @property
    def has_redirect_location(self) -> bool:
        """httpx prepares even a redirect that it does not follow, and raises if Location is not a URL."""
        return False


def to_httpx_response(answer: Response) -> httpx.Response:
    """Return an answer as httpx's response, whose body is already decoded."""
    # Cookies and challenges have commas of their own, so httpx needs the values of a repeated header apart.
    repeated = answer.repeated_headers or {}
    pairs = [(name, value) for name, joined in answer.headers.items() for value in repeated.get(name, (joined,))]
    # The reader decoded them as Latin-1; httpx would encode text as ASCII.
    raw = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in pairs]
    return _Response(answer.status, headers=[pair for pair in raw if pair[0] not in _NOT_RETURNED], content=answer.body)
