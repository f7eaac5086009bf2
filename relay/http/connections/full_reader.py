"""Reads complete response bodies for `success_when`.

A partial body must never be checked: the missing part could contain the error that the check looks for.
"""

import zlib
from dataclasses import replace

from relay.http.connections.response_parser import BODY_BYTES, COMPRESSIONS, Reader
from relay.model.delivery import Answer, BodyFault

#: The maximum size of a checked body, both as received and decompressed.
FULL_BYTES = 65_536

_UNSUPPORTED = frozenset({"br", "zstd", "compress", "x-compress", "dcb", "dcz", "aes128gcm"})
# A proxy may compress a compressed body again. The limit bounds the work for one response.
_MAX_CODINGS = 2


class FullReader(Reader):
    """A reader that also sets `Answer.full_body`. `Answer.body` is still limited to `body_bytes`."""

    # Leaves room for the headers, and for a body that arrives in chunks of one byte.
    _read_limit = 8 * FULL_BYTES

    def __init__(self, body_bytes: int = BODY_BYTES) -> None:
        # The additional byte distinguishes a body of exactly FULL_BYTES from a larger one.
        super().__init__(FULL_BYTES + 1)
        self._start_bytes = body_bytes

    def expect(self) -> None:
        """Prepare for the response to a new request."""
        super().expect()
        self._unfinished: BodyFault | None = BodyFault.INCOMPLETE

    def on_message_complete(self) -> None:
        """The body has ended."""
        super().on_message_complete()
        self._unfinished = None

    def answer_at_deadline(self) -> Answer:
        """Return the response without a full body."""
        self._unfinished = BodyFault.TIMED_OUT
        return self.answer()

    def answer_at_close(self) -> Answer:
        """Return the response. A body without a length or chunks ends with the connection (RFC 9112, section 6.3)."""
        if "content-length" not in self._headers and "transfer-encoding" not in self._headers:
            self._unfinished = None
        return self.answer()

    def answer(self) -> Answer:
        """Return the response with its full body, or with the reason why that is unavailable."""
        answer, full_body = super().answer(), self._full_body()
        start = full_body if isinstance(full_body, bytes) else answer.body
        return replace(answer, body=start[: self._start_bytes], full_body=full_body)

    def _full_body(self) -> bytes | BodyFault:
        if len(self._body) > FULL_BYTES or self._read_bytes > self._read_limit:
            return BodyFault.TOO_LARGE
        if self._unfinished:
            return self._unfinished
        return _decompressed(self._body, self._headers.get("content-encoding", ""))


def _decompressed(body: bytes, content_encoding: str) -> bytes | BodyFault:
    listed = [each.strip() for each in content_encoding.lower().split(",")]
    # Misconfigured servers list other values, such as a charset, for a body that is not compressed.
    codings = [each for each in listed if each in COMPRESSIONS or each in _UNSUPPORTED]
    if body and (len(codings) > _MAX_CODINGS or _UNSUPPORTED.intersection(codings)):
        return BodyFault.ENCODING
    for coding in reversed(codings):
        result = _inflated(body, 32 + zlib.MAX_WBITS)
        if result is BodyFault.ENCODING and coding == "deflate":
            # Some servers omit the zlib wrapper (RFC 9110, section 8.4.1.2).
            result = _inflated(body, -zlib.MAX_WBITS)
        if isinstance(result, BodyFault):
            return result
        body = result
    return body


def _inflated(data: bytes, wbits: int) -> bytes | BodyFault:
    body = b""
    # A gzip body can consist of multiple members.
    while data:
        member = zlib.decompressobj(wbits)
        try:
            body += member.decompress(data, FULL_BYTES + 1 - len(body))
        except zlib.error:
            return BodyFault.ENCODING
        if len(body) > FULL_BYTES:
            return BodyFault.TOO_LARGE
        if not member.eof:
            return BodyFault.ENCODING
        data = member.unused_data
        # Scripts often print a newline after the compressed data, and gzip allows padding.
        if not data.lstrip(b"\0\t\r\n "):
            break
    return body
