"""Parses HTTP/1.1 responses with llhttp, and stops reading once it has as much of the body as the relay stores.

A response is valid as soon as its headers are complete, so a truncated, malformed or late body is not an error. The
body is stored for troubleshooting, and changes the outcome only if `relay.rules.outcomes` recognizes it. More of a web
page with a 2xx status is read, because a login form usually follows several kilobytes of styles and scripts. For
`success_when`, which needs the complete body, see `relay.http.connections.full_reader`.
"""

import re
import zlib

import httptools

from relay.model.delivery import Response
from relay.rules.outcomes.web_page import match_web_page

MAX_BODY_BYTES = 4096  # how much of a response body is kept, both before and after decompression
MAX_HEAD_BYTES = 32_768  # maximum total size of the response headers; Node.js allows 16 KiB
MAX_READ_BYTES = 65_536  # cap on a whole response, since chunks, trailers and 1xx responses could be endless
MAX_INTERIM_RESPONSES = 16  # maximum number of 1xx responses before the final response
COMPRESSIONS = frozenset({"gzip", "x-gzip", "deflate"})

_SWITCHING_PROTOCOLS = 101
_NO_CONTENT = 204
_NOT_MODIFIED = 304
# Status lines are checked here because llhttp also accepts RTSP, ICE, HTTP/2.0 and any three-digit status. Status 101
# (Switching Protocols) counts as a final response, because no HTTP follows it.
_starts_with_final_status = re.compile(rb"HTTP/1\.[01] (?:101|[2-5][0-9]{2})[ \r\n]").match
_starts_with_any_status = re.compile(rb"HTTP/1\.[01] [1-5][0-9]{2}[ \r\n]").match
_SAMPLE_STATUS_LINE = b"HTTP/1.1 200 "
_HEADER_OVERHEAD_BYTES = len(": \r\n")
_HEADERS_END = re.compile(rb"\n\r?\n")


class MalformedResponseError(Exception):
    """The data is not a valid HTTP response (RFC 9112). The message never quotes what the receiver sent."""


class ResponseReader:
    """Parses the successive responses on one connection, keeping at most `body_bytes` of each body.

    `status` is 0 until the headers of the final (non-1xx) response are complete. `started` is true once any byte has
    arrived, and `is_complete` once the response has ended or turned out to be malformed. `keep_alive` is true if the
    connection can be reused for another request.
    """

    _read_limit = MAX_READ_BYTES

    def __init__(self, body_bytes: int = MAX_BODY_BYTES) -> None:
        self._body_bytes = body_bytes
        self._parser = httptools.HttpResponseParser(self)
        # RFC 9112 allows a client to accept bare LF line endings, folded headers, spaces after a chunk size, and
        # chunked encoding combined with Content-Length.
        self._parser.set_dangerous_leniencies(
            lenient_headers=True,
            lenient_chunked_length=True,
            lenient_optional_cr_before_lf=True,
            lenient_spaces_after_chunk_size=True,
        )
        self.reset()

    def reset(self) -> None:
        """Prepares for the response to a new request."""
        self.status = 0
        self.started = False
        self.keep_alive = False
        self._read_bytes = 0
        self._pending = b""  # buffers an incomplete status line or 1xx response
        self._interim_responses = 0
        self._in_final_response = False
        self.is_complete = False
        self._has_whole_body = False
        self._headers: dict[str, str] = {}
        self._repeated: dict[str, list[str]] | None = None
        self._head_bytes = 0
        self._body = b""
        self._body_limit = self._body_bytes
        self._is_long_page = False

    def close(self) -> None:
        """Drops the parser, which refers back to this reader. `feed` must not be called afterward."""
        del self._parser

    def feed(self, data: bytes) -> bool:
        """Parses `data`, and returns True if the response is complete or a size limit has been reached.

        Beyond a size limit, data is parsed only to find the end of the response. Raises MalformedResponseError if the
        response is malformed before its headers are complete.
        """
        self.started = True
        self._read_bytes += len(data)
        try:
            self._parser.feed_data(data if self._in_final_response else self._skip_interim(data))
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            if not self.status:
                raise MalformedResponseError(self._describe_error(error)) from None
            self.is_complete = True
            self.keep_alive = False
        if self.is_complete or len(self._body) >= self._body_limit:
            return True
        if self._read_bytes > MAX_READ_BYTES and not self.status:
            raise MalformedResponseError(f"the response headers are not complete after {MAX_READ_BYTES} bytes")
        return self._read_bytes > self._read_limit

    def response(self) -> Response:
        """Returns the response with the part of the body read so far. The headers must be complete."""
        encoding = self._headers.get("content-encoding", "")
        body = _decode_body(self._body, encoding, self._body_bytes) if encoding else self._body
        body, page = (body[: self._body_bytes], self._body) if self._is_long_page else (body, b"")
        is_cut_off = not self._has_whole_body and len(self._body) < self._body_limit
        return Response(self.status, self._headers, body, (), self._repeated, page=page, is_cut_off=is_cut_off)

    def response_at_deadline(self) -> Response:
        """Returns the response when the deadline passes before its body has ended."""
        return self.response()

    def response_at_close(self) -> Response:
        """Returns the response when the receiver closes the connection without an error.

        Without Content-Length or Transfer-Encoding, closing marks the end of the body (RFC 9112, section 6.3).
        """
        self.is_complete = True
        if "content-length" not in self._headers and "transfer-encoding" not in self._headers:
            self._has_whole_body = True
        return self.response()

    def _skip_interim(self, data: bytes) -> bytes:
        """Skips 1xx responses (RFC 9110, section 15.2). Returns the data of the final response, if it has started."""
        buffer = self._pending + data
        while not _starts_with_final_status(buffer):
            if not _starts_with_any_status(buffer + _SAMPLE_STATUS_LINE[len(buffer) :]):
                raise MalformedResponseError(
                    "the response does not begin with HTTP/1.0 or 1.1 and a status from 100 to 599"
                )
            end = _HEADERS_END.search(buffer)
            interim_bytes = end.end() if end else len(buffer)
            if interim_bytes > MAX_HEAD_BYTES:
                raise MalformedResponseError(f"an interim response (1xx) is longer than {MAX_HEAD_BYTES} bytes")
            if end is None:
                self._pending = buffer
                return b""
            self._interim_responses += 1
            if self._interim_responses > MAX_INTERIM_RESPONSES:
                raise MalformedResponseError(f"more than {MAX_INTERIM_RESPONSES} interim responses (1xx)")
            buffer = buffer[interim_bytes:]
        self._in_final_response = True
        return buffer

    def _describe_error(self, error: Exception) -> str:
        if self._head_bytes > MAX_HEAD_BYTES:
            return f"the response headers are longer than {MAX_HEAD_BYTES} bytes"
        return f"the response is not valid HTTP/1.1: {' '.join(str(error).split())[:200]}"

    def _is_reusable(self) -> bool:
        """Whether the connection can be reused, which requires that the end of this response is unambiguous.

        The end is ambiguous if Transfer-Encoding is used with HTTP/1.0 or with Content-Length (RFC 9112, sections 6.1
        and 6.3). It is also ambiguous if a 204 or 304 response declares a body, which is not allowed (RFC 9110, section
        8.6) and would be parsed as the next response.
        """
        length = self._headers.get("content-length")
        if "transfer-encoding" in self._headers:
            bodiless = self.status in {_NO_CONTENT, _NOT_MODIFIED}
            is_ambiguous = bodiless or length is not None or self._parser.get_http_version() == "1.0"
        else:
            is_ambiguous = self.status == _NO_CONTENT and length not in {None, "0"}
        return not is_ambiguous and self.status != _SWITCHING_PROTOCOLS and self._parser.should_keep_alive()

    # httptools calls the methods below. An exception in one of them makes `feed_data` fail.

    def on_message_begin(self) -> None:
        """Rejects a second response to the same request."""
        if self.is_complete:
            raise MalformedResponseError

    def on_header(self, name: bytes, value: bytes) -> None:
        """Stores a header, joining repeated headers with commas (RFC 9110, section 5.3). Ignores trailers."""
        if self.status:
            return
        self._head_bytes += len(name) + len(value) + _HEADER_OVERHEAD_BYTES
        if self._head_bytes > MAX_HEAD_BYTES:
            raise MalformedResponseError
        key, text = name.lower().decode("latin-1"), value.decode("latin-1").strip(" \t")
        if key in self._headers:
            self._repeated = self._repeated or {}
            self._repeated.setdefault(key, [self._headers[key]]).append(text)
            text = f"{self._headers[key]}, {text}"
        self._headers[key] = text

    def on_headers_complete(self) -> None:
        """Records the status. The response is now valid even if its body turns out to be truncated or malformed."""
        self.status = self._parser.get_status_code()

    def on_body(self, data: bytes) -> None:
        """Appends `data` to the stored body, up to the size limit."""
        kept_bytes = len(self._body)
        if (
            200 <= self.status <= 299
            and kept_bytes < MAX_BODY_BYTES <= kept_bytes + len(data)
            and match_web_page(self._body + data[: MAX_BODY_BYTES - kept_bytes])
        ):
            self._is_long_page, self._body_limit = True, max(self._body_limit, MAX_READ_BYTES)
        self._body += data[: self._body_limit - kept_bytes]

    def on_message_complete(self) -> None:
        """Marks the response as complete, and determines whether the connection can be reused."""
        self.is_complete = self._has_whole_body = True
        self.keep_alive = self._is_reusable()


def _decode_body(body: bytes, encoding: str, max_bytes: int) -> bytes:
    if encoding.lower() not in COMPRESSIONS:
        return body
    try:
        # Adding 32 auto-detects gzip and zlib headers. The output size is limited to guard against decompression bombs.
        return zlib.decompressobj(32 + zlib.MAX_WBITS).decompress(body, max_bytes)
    except zlib.error:
        return body
