"""Reads complete response bodies for `success_when`.

A partial body must never be checked: the missing part could contain the error that the check looks for.
"""

import zlib
from dataclasses import replace

from relay.http.connections.response_parser import COMPRESSIONS, MAX_BODY_BYTES, ResponseReader
from relay.model.delivery import BodyCheckError, Response

#: The maximum size of a checked body, both as received and decompressed.
MAX_FULL_BODY_BYTES = 65_536

_UNSUPPORTED_CODINGS = frozenset({"br", "zstd", "compress", "x-compress", "dcb", "dcz", "aes128gcm"})


class FullBodyReader(ResponseReader):
    """A reader that also sets `Response.full_body`. `Response.body` is still limited to `body_bytes`."""

    # Limit on raw bytes read. It leaves room for the headers and for chunk framing, even with one-byte chunks.
    _read_limit = 8 * MAX_FULL_BODY_BYTES

    def __init__(self, body_bytes: int = MAX_BODY_BYTES) -> None:
        # The additional byte distinguishes a body of exactly MAX_FULL_BODY_BYTES from a larger one.
        super().__init__(MAX_FULL_BODY_BYTES + 1)
        self._kept_body_bytes = body_bytes

    def response_at_deadline(self) -> Response:
        """Returns the response with `full_body` set to a timeout error."""
        return replace(self.response(), full_body=BodyCheckError.TIMED_OUT)

    def response(self) -> Response:
        """Returns the response, with `full_body` set to the complete body or to the reason why it is unavailable."""
        response, full_body = super().response(), self._full_body()
        body = full_body if isinstance(full_body, bytes) else response.body
        if full_body is BodyCheckError.ENCODING and "\ufffd" in body.decode(errors="replace"):
            body = b""  # still compressed, so an echoed credential could not be redacted
        return replace(response, body=body[: self._kept_body_bytes], full_body=full_body)

    def _full_body(self) -> bytes | BodyCheckError:
        if len(self._body) > MAX_FULL_BODY_BYTES or self._read_bytes > self._read_limit:
            return BodyCheckError.TOO_LARGE
        if not self._has_whole_body:
            return BodyCheckError.INCOMPLETE
        return _decompress(self._body, self._headers.get("content-encoding", ""))


def _decompress(body: bytes, content_encoding: str) -> bytes | BodyCheckError:
    listed = [name.strip() for name in content_encoding.lower().split(",")]
    # Misconfigured servers list other values, such as a charset, for a body that is not compressed.
    codings = [name for name in listed if name in COMPRESSIONS or name in _UNSUPPORTED_CODINGS]
    if not (body and codings):
        return body
    if len(codings) > 1 or codings[0] in _UNSUPPORTED_CODINGS:
        return BodyCheckError.ENCODING
    decompressor = zlib.decompressobj(32 + zlib.MAX_WBITS)  # accepts a gzip or zlib header
    try:
        body = decompressor.decompress(body, MAX_FULL_BODY_BYTES + 1)
    except zlib.error:
        return BodyCheckError.ENCODING
    if len(body) > MAX_FULL_BODY_BYTES:
        return BodyCheckError.TOO_LARGE
    # Scripts often print a newline after the compressed data, and gzip allows padding.
    return body if decompressor.eof and not decompressor.unused_data.strip(b"\0\t\r\n ") else BodyCheckError.ENCODING
