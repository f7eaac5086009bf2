"""Opens a tunnel through an HTTP proxy to a receiver, with CONNECT (RFC 9110, section 9.3.6)."""

import asyncio
import base64
import re
from http import HTTPStatus

import httpx

MAX_HEAD_BYTES = 16_384  # most of a proxy's response

_STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([0-9]{3})\b")
# RFC 9112, section 2.2, lets a recipient take a bare line feed for the end of a line.
_END_OF_HEAD = re.compile(rb"\n\r?\n")
# With one of these, a 503 is about the proxy itself. The last two are Envoy's.
_OF_OVERLOAD = (b"retry-after", b"x-envoy-overloaded", b"x-envoy-local-overloaded")


class Tunnel(asyncio.Protocol):
    """An asyncio protocol for the CONNECT request, after which the connection leads to the receiver."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        #: The status of the proxy's response, if it has sent one.
        self.status: int | None = None
        self._head = b""
        self._answered: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    async def open(self, authority: str, credentials: str) -> str | None:
        """Request a tunnel to `authority` (HOST:PORT), with the header line `credentials`; return an error or None."""
        self.transport.write(f"CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{credentials}\r\n".encode("ascii"))
        found = _STATUS_LINE.match(await self._answered)
        if found is None:
            return "the proxy sent no HTTP response to CONNECT"
        self.status = int(found[1])
        return None if found[1].startswith(b"2") else f"the proxy refused CONNECT with status {found[1].decode()}"

    @property
    def is_overloaded(self) -> bool:
        """Whether the proxy has refused because of its own limits. Squid's plain 503 means an unreachable host."""
        is_temporary = self.status == HTTPStatus.SERVICE_UNAVAILABLE and any(map(self._has, _OF_OVERLOAD))
        return is_temporary or self.status == HTTPStatus.TOO_MANY_REQUESTS

    @property
    def requires_auth(self) -> bool:
        """Whether the proxy asks for credentials: by 407 with a challenge, or by 401 as tinyproxy does.

        Smokescreen's 407 has no challenge, and means a forbidden host.
        """
        is_challenge = self.status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED and self._has(b"proxy-authenticate")
        return is_challenge or self.status == HTTPStatus.UNAUTHORIZED

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # of a stream
        """The connection to the proxy is established, TLS included."""
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        """Read the proxy's response. Nothing follows its headers, since the receiver waits for our first bytes."""
        self._head += data
        if _END_OF_HEAD.search(self._head) or len(self._head) > MAX_HEAD_BYTES:
            self._answer(self._head)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - the signature is asyncio's
        """The connection has ended, before the response or long after the tunnel was opened."""
        self._answer(b"")

    def _has(self, header: bytes) -> bool:
        return b"\n%b:" % header in _END_OF_HEAD.split(self._head)[0].lower()

    def _answer(self, head: bytes) -> None:
        if not self._answered.done():
            self._answered.set_result(head)


def proxy_auth_header(proxy: httpx.URL) -> str:
    """Return the Proxy-Authorization header line (RFC 7617), empty if the proxy's URL has no user."""
    if not proxy.userinfo:
        return ""
    pair = f"{proxy.username}:{proxy.password}".encode()
    return f"Proxy-Authorization: Basic {base64.b64encode(pair).decode()}\r\n"
