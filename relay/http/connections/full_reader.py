"""Reads complete response bodies for `success_when`.

A partial body must never be checked: the missing part could contain the error that the check looks for.
"""

import zlib
from dataclasses import replace

from relay.http.connections.response_parser import COMPRESSIONS, MAX_BODY_BYTES, ResponseReader
from relay.model.delivery import BodyCheckError, Response

#: The maximum size of a checked body, both as received and decompressed.
MAX_FULL_BODY_BYTES = 65_536

_UNSUPPORTED = frozenset({"br", "zstd", "compress", "x-compress", "dcb", "dcz", "aes128gcm"})
# A proxy may compress a compressed body again. The limit bounds the work for one response.
_MAX_CODINGS = 2


class FullBodyReader(ResponseReader):
    """A reader that also sets `Response.full_body`. `Response.body` is still limited to `body_bytes`."""

    # Leaves room for the headers, and for a body that arrives in chunks of one byte.
    _read_limit = 8 * MAX_FULL_BODY_BYTES

    def __init__(self, body_bytes: int = MAX_BODY_BYTES) -> None:
        # The additional byte distinguishes a body of exactly MAX_FULL_BODY_BYTES from a larger one.
        super().__init__(MAX_FULL_BODY_BYTES + 1)
        self._start_bytes = body_bytes

    def reset(self) -> None:
        """Prepare for the response to a new request."""
        super().reset()
        self._unfinished: BodyCheckError | None = BodyCheckError.INCOMPLETE

    def on_message_complete(self) -> None:
        """The body has ended."""
        super().on_message_complete()
        self._unfinished = None

    def response_at_deadline(self) -> Response:
        """Return the response without a full body."""
        self._unfinished = BodyCheckError.TIMED_OUT
        return self.response()

    def response_at_close(self) -> Response:
        """Return the response. A body without a length or chunks ends with the connection (RFC 9112, section 6.3)."""
        if "content-length" not in self._headers and "transfer-encoding" not in self._headers:
            self._unfinished = None
        return self.response()

    def response(self) -> Response:
        """Return the response with its full body, or with the reason why that is unavailable."""
        answer, full_body = super().response(), self._full_body()
        start = full_body if isinstance(full_body, bytes) else answer.body
        return replace(answer, body=start[: self._start_bytes], full_body=full_body)

    def _full_body(self) -> bytes | BodyCheckError:
        if len(self._body) > MAX_FULL_BODY_BYTES or self._read_bytes > self._read_limit:
            return BodyCheckError.TOO_LARGE
        if self._unfinished:
            return self._unfinished
        return _decompressed(self._body, self._headers.get("content-encoding", ""))


def _decompressed(body: bytes, content_encoding: str) -> bytes | BodyCheckError:
    listed = [each.strip() for each in content_encoding.lower().split(",")]
    # Misconfigured servers list other values, such as a charset, for a body that is not compressed.
    codings = [each for each in listed if each in COMPRESSIONS or each in _UNSUPPORTED]
    if body and (len(codings) > _MAX_CODINGS or _UNSUPPORTED.intersection(codings)):
        return BodyCheckError.ENCODING
    for coding in reversed(codings):
        result = _inflated(body, 32 + zlib.MAX_WBITS)
        if result is BodyCheckError.ENCODING and coding == "deflate":
            # Some servers omit the zlib wrapper (RFC 9110, section 8.4.1.2).
            result = _inflated(body, -zlib.MAX_WBITS)
        if isinstance(result, BodyCheckError):
            return result
        body = result
    return body


def _inflated(data: bytes, wbits: int) -> bytes | BodyCheckError:
    body = b""
    # A gzip body can consist of multiple members.
    while data:
        member = zlib.decompressobj(wbits)
        try:
            body += member.decompress(data, MAX_FULL_BODY_BYTES + 1 - len(body))
        except zlib.error:
            return BodyCheckError.ENCODING
        if len(body) > MAX_FULL_BODY_BYTES:
            return BodyCheckError.TOO_LARGE
        if not member.eof:
            return BodyCheckError.ENCODING
        data = member.unused_data
        # Scripts often print a newline after the compressed data, and gzip allows padding.
        if not data.lstrip(b"\0\t\r\n "):
            break
    return body
