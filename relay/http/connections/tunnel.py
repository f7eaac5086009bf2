"""Opens a tunnel through an HTTP proxy to a receiver, with CONNECT (RFC 9110, section 9.3.6)."""

import asyncio
import base64
import re
from http import HTTPStatus

import httpx

MAX_HEAD_BYTES = 16_384  # reading of the proxy's response to CONNECT stops beyond this size

_STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([0-9]{3})\b")
# The blank line that ends the headers. RFC 9112, section 2.2, allows accepting a bare LF as a line ending.
_END_OF_HEAD = re.compile(rb"\n\r?\n")
# A 503 with one of these headers means that the proxy itself is overloaded, rather than that the host is unreachable.
_OVERLOAD_HEADERS = (b"retry-after", b"x-envoy-overloaded", b"x-envoy-local-overloaded")


class Tunnel(asyncio.Protocol):
    """An asyncio protocol that performs the CONNECT exchange. Afterwards, `transport` is a tunnel to the receiver."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        #: The status of the proxy's response, if it has sent one.
        self.status: int | None = None
        self._head = b""
        self._response: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    async def open(self, authority: str, credentials: str) -> str | None:
        """Sends CONNECT for `authority` (HOST:PORT), and returns an error message, or None on success.

        `credentials` is a complete Proxy-Authorization header line, or empty.
        """
        self.transport.write(f"CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{credentials}\r\n".encode("ascii"))
        status_line = _STATUS_LINE.match(await self._response)
        if status_line is None:
            return "the proxy sent no HTTP response to CONNECT"
        self.status = int(status_line[1])
        return (
            None
            if status_line[1].startswith(b"2")
            else f"the proxy refused CONNECT with status {status_line[1].decode()}"
        )

    @property
    def is_overloaded(self) -> bool:
        """Whether the proxy rejected CONNECT due to overload. A plain 503, as from Squid, means an unreachable host."""
        is_temporary = self.status == HTTPStatus.SERVICE_UNAVAILABLE and any(map(self._has_header, _OVERLOAD_HEADERS))
        return is_temporary or self.status == HTTPStatus.TOO_MANY_REQUESTS

    @property
    def requires_auth(self) -> bool:
        """Whether the proxy requires credentials: a 407 with Proxy-Authenticate, or a 401 as sent by tinyproxy.

        The Smokescreen proxy sends a 407 without that header to indicate a forbidden host.
        """
        is_challenge = self.status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED and self._has_header(
            b"proxy-authenticate"
        )
        return is_challenge or self.status == HTTPStatus.UNAUTHORIZED

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # always a stream
        """Stores the transport once the connection to the proxy, including any TLS handshake, is established."""
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        """Buffers the proxy's response headers. No tunneled data follows them yet, because the client sends first."""
        self._head += data
        if _END_OF_HEAD.search(self._head) or len(self._head) > MAX_HEAD_BYTES:
            self._set_response(self._head)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - the signature is asyncio's
        """Wakes `open` with an empty response if it is still waiting."""
        self._set_response(b"")

    def _has_header(self, header: bytes) -> bool:
        return b"\n%b:" % header in _END_OF_HEAD.split(self._head)[0].lower()

    def _set_response(self, head: bytes) -> None:
        if not self._response.done():
            self._response.set_result(head)


def proxy_auth_header(proxy: httpx.URL) -> str:
    """Returns the Proxy-Authorization header line (RFC 7617), empty if the proxy's URL has no user."""
    if not proxy.userinfo:
        return ""
    pair = f"{proxy.username}:{proxy.password}".encode()
    return f"Proxy-Authorization: Basic {base64.b64encode(pair).decode()}\r\n"
