"""Parses HTTP/1.1 responses with llhttp, and reads no more of them than the relay keeps.

The status decides the outcome as soon as the headers are complete. The body only helps a person to understand a
failure, so a truncated, malformed or late body does not change the outcome. For `success_when`, which does need the
body, see `relay.http.connections.full_reader`.
"""

import re
import zlib

import httptools

from relay.model.delivery import Response

MAX_BODY_BYTES = 4096  # most of a receiver's body that is kept, both as received and decompressed
MAX_HEAD_BYTES = 32_768  # most of header names and values; the limit of Node.js is 16 KiB
MAX_READ_BYTES = 65_536  # most of a response in all: chunks, trailers and interim responses could go on for ever
MAX_INTERIM_RESPONSES = 16  # most of them before the final response
COMPRESSIONS = frozenset({"gzip", "x-gzip", "deflate"})

_SWITCHING_PROTOCOLS = 101
_NO_CONTENT = 204
_NOT_MODIFIED = 304
# llhttp also accepts RTSP, ICE, HTTP/2.0 and any three digits. 101 is final, since no HTTP follows it.
_begins_final = re.compile(rb"HTTP/1\.[01] (?:101|[2-5][0-9]{2})[ \r\n]").match
_begins_any = re.compile(rb"HTTP/1\.[01] [1-5][0-9]{2}[ \r\n]").match
_EXAMPLE = b"HTTP/1.1 200 "
_AROUND_VALUE_BYTES = len(": \r\n")
_HEADERS_END = re.compile(rb"\n\r?\n")


class MalformedResponseError(Exception):
    """The data is not a response by RFC 9112. The message quotes nothing that the receiver sent."""


class ResponseReader:
    """Reads the responses of one connection, one after the other.

    It keeps `body_bytes` of each body. `status` is 0 until the headers of the final response are complete. `began` is
    whether any byte has arrived, `keep` whether the connection can be used for another request.
    """

    _read_limit = MAX_READ_BYTES

    def __init__(self, body_bytes: int = MAX_BODY_BYTES) -> None:
        self._body_bytes = body_bytes
        self._parser = httptools.HttpResponseParser(self)
        # RFC 9112 allows a client to accept a bare LF, a folded header, a space after a chunk's size, and chunks that
        # override a length.
        self._parser.set_dangerous_leniencies(
            lenient_headers=True,
            lenient_chunked_length=True,
            lenient_optional_cr_before_lf=True,
            lenient_spaces_after_chunk_size=True,
        )
        self.reset()

    def reset(self) -> None:
        """Prepare for the response to a new request."""
        self.status = 0
        self.started = False
        self.keep_alive = False
        self._read_bytes = 0
        self._pending = b""  # received before the final status line
        self._interim_responses = 0
        self._final = False
        self._complete = False
        self._headers: dict[str, str] = {}
        self._repeated: dict[str, list[str]] | None = None
        self._head_bytes = 0
        self._body = b""

    def feed(self, data: bytes) -> bool:
        """Read `data`; return whether the response is complete, or as much of it as is kept.

        Raises MalformedResponseError if the response is malformed before its headers are complete.
        """
        self.started = True
        self._read_bytes += len(data)
        try:
            self._parser.feed_data(data if self._final else self._skip_interim(data))
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            if not self.status:
                raise MalformedResponseError(self._fault(error)) from None
            self._complete = True
            self.keep_alive = False
        if self._complete or len(self._body) >= self._body_bytes:
            return True
        if self._read_bytes > MAX_READ_BYTES and not self.status:
            raise MalformedResponseError(f"the response headers are not complete after {MAX_READ_BYTES} bytes")
        return self._read_bytes > self._read_limit

    def response(self) -> Response:
        """Return the response, once there is a status, with as much of the body as was read."""
        encoding = self._headers.get("content-encoding", "")
        body = _decoded(self._body, encoding, self._body_bytes) if encoding else self._body
        return Response(self.status, self._headers, body, (), self._repeated)

    def response_at_deadline(self) -> Response:
        """Return the response when the deadline passes before its body has ended."""
        return self.response()

    def response_at_close(self) -> Response:
        """Return the response when the receiver closes the connection without an error."""
        return self.response()

    def _skip_interim(self, data: bytes) -> bytes:
        """Skip interim responses (RFC 9110, section 15.2); return the start of the final one, or b"" until it comes."""
        ahead = self._pending + data
        while not _begins_final(ahead):
            if not _begins_any(ahead + _EXAMPLE[len(ahead) :]):
                raise MalformedResponseError(
                    "the response does not begin with HTTP/1.0 or 1.1 and a status from 100 to 599"
                )
            end = _HEADERS_END.search(ahead)
            interim_bytes = end.end() if end else len(ahead)
            if interim_bytes > MAX_HEAD_BYTES:
                raise MalformedResponseError(f"an interim response (1xx) is longer than {MAX_HEAD_BYTES} bytes")
            if end is None:
                self._pending = ahead
                return b""
            self._interim_responses += 1
            if self._interim_responses > MAX_INTERIM_RESPONSES:
                raise MalformedResponseError(f"more than {MAX_INTERIM_RESPONSES} interim responses (1xx)")
            ahead = ahead[interim_bytes:]
        self._final = True
        return ahead

    def _fault(self, error: Exception) -> str:
        if self._head_bytes > MAX_HEAD_BYTES:
            return f"the response headers are longer than {MAX_HEAD_BYTES} bytes"
        return f"the response is not valid HTTP/1.1: {' '.join(str(error).split())[:200]}"

    def _reusable(self) -> bool:
        """Whether the next response will begin where this one ended.

        That is doubtful with chunks in HTTP/1.0 or beside a length (RFC 9112, sections 6.1 and 6.3), and if a 204 or
        304 announces a body that it must not have (RFC 9110, section 8.6): it would be read as the next response.
        """
        length = self._headers.get("content-length")
        if "transfer-encoding" in self._headers:
            bodiless = self.status in {_NO_CONTENT, _NOT_MODIFIED}
            doubtful = bodiless or length is not None or self._parser.get_http_version() == "1.0"
        else:
            doubtful = self.status == _NO_CONTENT and length not in {None, "0"}
        return not doubtful and self.status != _SWITCHING_PROTOCOLS and self._parser.should_keep_alive()

    # The parser calls the methods below; an exception in them ends `feed_data`.

    def on_message_begin(self) -> None:
        """Refuse a second response to one request."""
        if self._complete:
            raise MalformedResponseError

    def on_header(self, name: bytes, value: bytes) -> None:
        """Keep a header; join repeated ones with a comma (RFC 9110, section 5.3). Trailers are ignored."""
        if self.status:
            return
        self._head_bytes += len(name) + len(value) + _AROUND_VALUE_BYTES
        if self._head_bytes > MAX_HEAD_BYTES:
            raise MalformedResponseError
        key, text = name.lower().decode("latin-1"), value.decode("latin-1").strip(" \t")
        if key in self._headers:
            self._repeated = self._repeated or {}
            self._repeated.setdefault(key, [self._headers[key]]).append(text)
            text = f"{self._headers[key]}, {text}"
        self._headers[key] = text

    def on_headers_complete(self) -> None:
        """From here on the response counts, whatever happens to its body."""
        self.status = self._parser.get_status_code()

    def on_body(self, data: bytes) -> None:
        """Keep a part of the body, up to the limit."""
        self._body += data[: self._body_bytes - len(self._body)]

    def on_message_complete(self) -> None:
        """The response is complete."""
        self._complete = True
        self.keep_alive = self._reusable()


def _decoded(body: bytes, encoding: str, most_bytes: int) -> bytes:
    if encoding.lower() not in COMPRESSIONS:
        return body
    try:
        # 32 makes zlib detect gzip and deflate. The limit applies to the output, so a decompression bomb stays small.
        return zlib.decompressobj(32 + zlib.MAX_WBITS).decompress(body, most_bytes)
    except zlib.error:
        return body
