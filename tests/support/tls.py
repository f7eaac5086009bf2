"""Server-side TLS for `tests.support.sink`."""

import asyncio
import contextlib
import ssl
from collections.abc import Iterator
from pathlib import Path

_HANDSHAKE_RECORD = b"\x16"
_KEY_SHARE = 51
_GROUPS = {23: "P-256", 24: "P-384", 25: "P-521", 29: "X25519", 4588: "X25519MLKEM768"}


def server_context(certificate: Path, *, resumes: bool) -> ssl.SSLContext:
    """Returns a TLS 1.3 server context. Without `resumes`, it issues no tickets, so every handshake is a full one."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    if not resumes:
        context.num_tickets = 0
    return context


def key_shares(hello: bytes) -> list[str]:
    """Returns the key share groups of a ClientHello (RFC 8446, 4.2.8), which largely determine a handshake's cost."""

    def vector(data: bytes, length_bytes: int) -> tuple[bytes, bytes]:
        end = length_bytes + int.from_bytes(data[:length_bytes])
        return data[length_bytes:end], data[end:]

    def entries(data: bytes) -> Iterator[tuple[int, bytes]]:
        while data:
            kind = int.from_bytes(data[:2])
            value, data = vector(data[2:], 2)
            yield kind, value

    rest = hello[43:]  # skip the record header, the message header, the version and the random bytes
    for length_bytes in (1, 2, 1):  # skip the session id, the cipher suites and the compression methods
        _, rest = vector(rest, length_bytes)
    shares, _ = vector(dict(entries(vector(rest, 2)[0])).get(_KEY_SHARE, b""), 2)
    return [_GROUPS.get(group, str(group)) for group, _ in entries(shares)]


def wrap_tls(above: asyncio.Protocol, context: ssl.SSLContext | None) -> asyncio.Protocol:
    """Wraps the protocol `above` in TLS, or returns it unchanged if `context` is None."""
    return above if context is None else TlsServerProtocol(above, context)


class TlsServerProtocol(asyncio.Protocol, asyncio.Transport):
    """A minimal server-side TLS layer that uses less CPU than asyncio's. As a transport, it supports only `write`.

    A client that does not start with a TLS handshake is served in plaintext, so a benchmark can fetch counts cheaply.
    """

    def __init__(self, above: asyncio.Protocol, context: ssl.SSLContext) -> None:
        super().__init__()
        self._above = above
        self._context = context
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls: ssl.SSLObject | None = None
        self.hello = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._below = transport

    def data_received(self, data: bytes) -> None:
        if self._tls is None and not data.startswith(_HANDSHAKE_RECORD):
            self._below.set_protocol(self._above)
            self._above.connection_made(self._below)
            self._above.data_received(data)
            return
        if self._tls is None:
            self._tls = self._context.wrap_bio(self._incoming, self._outgoing, server_side=True)
            self.hello = data
            self._above.connection_made(self)
        self._incoming.write(data)
        with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
            while self._incoming.pending and (plain := self._tls.read(65_536)):
                self._above.data_received(plain)
        self._flush()

    @property
    def resumed(self) -> bool:
        """Whether the client has resumed a session."""
        return self._tls is not None and self._tls.session_reused

    def write(self, data: bytes | bytearray | memoryview) -> None:
        assert self._tls is not None
        self._tls.write(data)
        self._flush()

    def _flush(self) -> None:
        if (data := self._outgoing.read()) and not self._below.is_closing():
            self._below.write(data)
