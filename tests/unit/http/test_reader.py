"""`ResponseReader` parses the same response however its bytes are split, and truncates long bodies."""

import contextlib
import gzip
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from relay.http.connections.response_parser import (
    MAX_BODY_BYTES,
    MAX_HEAD_BYTES,
    MAX_INTERIM_RESPONSES,
    MAX_READ_BYTES,
    MalformedResponseError,
    ResponseReader,
)
from relay.model.delivery import Response

RESPONSES = [
    b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
    b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 X\r\nX: y\r\n\r\nHTTP/1.1 422 X\r\nA: b\r\nContent-Length: 2\r\n\r\nno",
    b"HTTP/1.1 503 X\r\nRetry-After: 7\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2;x\r\nde\r\n0\r\nX: y\r\n\r\n",
    b"HTTP/1.1 204 X\r\n\r\n",
    b"HTTP/1.1 304 X\r\nContent-Length: 100\r\n\r\n",
    b"HTTP/1.1 200 OK\nX: a\n b\nContent-Length: 0\n\n",
]
INTERIM = b"HTTP/1.1 103 X\r\nLink: a\r\n\r\n"
REST = b"\r\nContent-Length: 0\r\n\r\n"
NO_STATUS_LINES = [
    b"HTTP/1.1 099 X", b"HTTP/1.1 000 X", b"HTTP/1.1 600 X", b"HTTP/1.1 999 X", b"HTTP/1.1 20 OK", b"HTTP/1.1 2000",
    b"HTTP/1.1 2000 OK", b"HTTP/1.1 200OK", b"HTTP/1.1 +20 OK", b"HTTP/1.1 abc OK", b"HTTP/1.1 ", b"HTTP/1.1",
    b"RTSP/1.0 200 OK", b"ICE/1.0 200 OK", b"ICY 200 OK", b"HTTP/2.0 200 OK", b"HTTP/2 200", b"HTTP/0.9 200 OK",
    b"HTTP/1.2 200 OK", b"HTTP/1.10 200 OK", b"HTTP/11 200 OK", b"http/1.1 200 OK", b"HTTP/1.1  200 OK",
    b"HTTP/1.1\t200 OK", b" HTTP/1.1 200 OK", b"\r\nHTTP/1.1 200 OK", b"\nHTTP/1.1 200 OK", b"xHTTP/1.1 200 OK",
    b"\0HTTP/1.1 200 OK", b"\xef\xbb\xbfHTTP/1.1 200 OK", b"<html>", b"SSH-2.0-OpenSSH_9.2p1",
]  # fmt: skip
MALFORMED = [
    *(line + REST for line in NO_STATUS_LINES),
    *(INTERIM + line + REST for line in NO_STATUS_LINES),
    INTERIM * (MAX_INTERIM_RESPONSES + 1) + b"HTTP/1.1 200 OK" + REST,
    b"HTTP/1.1 100 X\r\nX: " + b"y" * MAX_HEAD_BYTES + b"\r\n\r\nHTTP/1.1 200 OK" + REST,
    b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
    b"HTTP/1.1 200 OK\r\nContent-Length: 18446744073709551616\r\n\r\n",
    b"HTTP/1.1 200 OK\r\nX: " + b"y" * MAX_HEAD_BYTES + b"\r\nContent-Length: 0\r\n\r\n",
    b"HTTP/1.1 200 OK\r\n" + b"X: y\r\n" * MAX_HEAD_BYTES + b"Content-Length: 0\r\n\r\n",
]


def read(reader: ResponseReader, segments: list[bytes]) -> Response | None:
    """Feeds the segments to the reader, and returns the response, or None if the response is incomplete."""
    reader.reset()
    for segment in segments:
        if reader.feed(segment):
            return reader.response()
    return None


def cut(text: bytes, places: list[int]) -> list[bytes]:
    bounds = [0, *sorted({place % len(text) for place in places} - {0}), len(text)]
    return [text[start:end] for start, end in pairwise(bounds)]


@given(st.sampled_from(RESPONSES), st.lists(st.integers(0, 2**16)))
def test_response_is_parsed_identically_however_it_is_split_into_segments(response: bytes, places: list[int]) -> None:
    whole, pieces = ResponseReader(), ResponseReader()
    expected = read(whole, [response])
    assert expected is not None
    assert read(pieces, cut(response, places)) == expected
    assert whole.keep_alive
    assert pieces.keep_alive


@given(st.sampled_from(MALFORMED), st.lists(st.integers(0, 2**16), max_size=20))
def test_malformed_response_is_rejected_however_it_is_split_into_segments(text: bytes, places: list[int]) -> None:
    with pytest.raises(MalformedResponseError):
        read(ResponseReader(), cut(text, places))


@pytest.mark.parametrize("start", [line[:13] for line in NO_STATUS_LINES if line not in {b"HTTP/1.1", b"HTTP/1.1 "}])
def test_invalid_status_line_is_rejected_before_the_line_is_complete(start: bytes) -> None:
    with pytest.raises(MalformedResponseError, match="does not begin with HTTP/1"):
        read(ResponseReader(), [start])


@pytest.mark.parametrize("number", [1, MAX_INTERIM_RESPONSES])
def test_interim_responses_are_skipped_up_to_the_limit(number: int) -> None:
    response = read(ResponseReader(), [INTERIM * number + b"HTTP/1.1 200 OK" + REST])
    assert response == Response(200, {"content-length": "0"}, b"")


CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"
BROKEN_BODIES = [
    CHUNKED + b"zz\r\n",
    CHUNKED + b"-5\r\nhello\r\n",
    CHUNKED + b"fffffffffffffffff\r\n",
    CHUNKED + b"2\r\nok\r\nnonsense\r\n",
    CHUNKED + b"2\r\nokay\r\n",
    CHUNKED + b"0\r\nX\0: y\r\n\r\n",
]


@given(st.sampled_from([200, 410, 429, 500]), st.sampled_from(BROKEN_BODIES), st.lists(st.integers(0, 2**16)))
def test_status_and_headers_are_kept_if_the_body_is_malformed(status: int, rest: bytes, places: list[int]) -> None:
    reader = ResponseReader()
    response = read(reader, cut(b"HTTP/1.1 %d X\r\nRetry-After: 7\r\n%s" % (status, rest), places))
    assert response is not None
    assert (response.status, response.headers["retry-after"]) == (status, "7")
    assert not reader.keep_alive


@pytest.mark.parametrize(
    ("rest", "is_cut_off"),
    [
        (b"Content-Length: 2\r\n\r\nok", False),
        (b"Content-Length: 3\r\n\r\nok", True),
        (b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\nzz\r\n", True),
        (b"\r\nok", False),
        pytest.param(b"Content-Length: 9000\r\n\r\n" + b"x" * MAX_BODY_BYTES, False, id="size limit"),
    ],
)
def test_body_is_cut_off_if_the_receiver_ends_it_early(rest: bytes, *, is_cut_off: bool) -> None:
    reader = ResponseReader()
    reader.feed(b"HTTP/1.1 200 OK\r\n" + rest)
    assert reader.response_at_close().is_cut_off is is_cut_off


def test_spaces_around_a_header_value_are_removed() -> None:
    response = read(ResponseReader(), [b"HTTP/1.1 200 OK\r\nX:\t a b \t\r\nContent-Length: 0 \r\n\r\n"])
    assert response == Response(200, {"x": "a b", "content-length": "0"}, b"")


def test_values_of_a_repeated_header_are_joined() -> None:
    response = read(ResponseReader(), [b"HTTP/1.1 200 OK\r\nX: a\r\nContent-Length: 0\r\nx: b\r\nX:\r\n\r\n"])
    assert response == Response(200, {"x": "a, b, ", "content-length": "0"}, b"")


@given(st.lists(st.sampled_from(RESPONSES), min_size=2, max_size=5))
def test_responses_on_one_connection_are_independent(responses: list[bytes]) -> None:
    kept = ResponseReader()
    assert [read(kept, [response]) for response in responses] == [
        read(ResponseReader(), [response]) for response in responses
    ]


def test_headers_of_interim_responses_are_dropped() -> None:
    response = read(ResponseReader(), [RESPONSES[1]])
    assert response == Response(422, {"a": "b", "content-length": "2"}, b"no")


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_no_error_other_than_malformed_response_error(noise: bytes) -> None:
    for start in (b"", b"HTTP/1.1 200 OK\r\n", b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"):
        with contextlib.suppress(MalformedResponseError):
            read(ResponseReader(), [start + noise])


def test_long_body_is_truncated_at_max_body_bytes() -> None:
    reader = ResponseReader()
    response = read(reader, [b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n", b"x" * 300_000])
    assert response is not None
    assert response.body == b"x" * MAX_BODY_BYTES
    assert not reader.keep_alive


def test_reading_an_endless_trailer_stops_at_max_read_bytes() -> None:
    reader = ResponseReader()
    reader.reset()
    assert not reader.feed(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX: ")
    read_bytes = 0
    while not reader.feed(b"y" * 1024):
        read_bytes += 1024
    assert MAX_READ_BYTES - 2048 < read_bytes <= MAX_READ_BYTES
    assert (reader.response().body, reader.keep_alive) == (b"ok", False)


def test_body_with_an_unsupported_content_encoding_is_kept_undecoded() -> None:
    body = gzip.compress(b"no")
    head = b"HTTP/1.1 400 X\r\nContent-Encoding: br\r\nContent-Length: %d\r\n\r\n" % len(body)
    assert read(ResponseReader(), [head + body]).body == body
