"""Hypothesis strategies for valid and malformed HTTP responses from a receiver."""

import gzip
import random
from itertools import pairwise

from hypothesis import strategies as st

_ENDS = st.sampled_from([b"\r\n"] * 60 + [b"\n", b"\r", b"\r\r\n", b"", b"\0\r\n"])
_STATUS = st.sampled_from(
    [b"%d" % number for number in range(100, 600, 7)]
    + [b"100", b"101", b"103", b"204", b"304", b"410", b"429", b"503"] * 4
    + [b"", b"0", b"99", b"1000", b"99999999999", b"-1", b"2 0", b"OK", b"\xff"]
    + [b"000", b"099", b"600", b"999", b"20", b"2000", b"200OK", b" 200"]
)
_VERSION = st.sampled_from(
    [b"HTTP/1.1"] * 90
    + [b"HTTP/1.0", b"HTTP/2.0", b"HTTP/0.9", b"http/1.1", b"HTTP/1.11", b"ICE/1.0", b"RTSP/1.0", b""]
    + [b"HTTP/1.2", b"HTTP/2", b"ICY", b"\r\nHTTP/1.1", b" HTTP/1.1", b"\0HTTP/1.1", b"\xef\xbb\xbfHTTP/1.1"]
)
_FRAMING = [
    b"Content-Length: 2", b"Content-Length: 0", b"Content-Length: 5000", b"Content-Length: 18446744073709551616",
    b"Content-Length: -1", b"Content-Length: 2, 2", b"Content-Length: 0x2", b"Content-Length:", b"content-length: 2",
    b"Transfer-Encoding: chunked", b"Transfer-Encoding: chunked, chunked", b"Transfer-Encoding: gzip, chunked",
    b"Transfer-Encoding: xchunked", b"Transfer-Encoding:\x0bchunked", b"Transfer-Encoding: identity",
    b"Connection: close", b"Connection: keep-alive", b"Connection: upgrade", b"Upgrade: h2c", b"Trailer: X",
    b"Content-Encoding: gzip", b"Content-Encoding: deflate", b"Content-Encoding: br", b"Proxy-Connection: close",
    b"Retry-After: 7", b"Retry-After: 1.5", b"Retry-After: soon", b"Retry-After: 1e9",
    b"Retry-After: Sun, 01 Mar 2099 12:00:00 GMT", b"Retry-After: Mon, 30 Feb 2026 00:00:00 GMT", b"Date: nonsense",
    b"Location: //[::1", b"Location: http://a\x00b/", b"Location: \xff", b"X-A: \x00", b" folded", b"\tfolded",
    b"X" * 9000 + b": y", b"X: " + b"y" * 40_000,
]  # fmt: skip
_HEADER = st.one_of(
    st.sampled_from(_FRAMING),
    st.from_regex(rb"\A[A-Za-z0-9-]{1,12}: [!-~ \t]{0,20}\Z"),
    st.tuples(st.binary(max_size=12), st.binary(max_size=20)).map(b": ".join),
)
_BOMB = gzip.compress(bytes(2_000_000))
_BODY = st.one_of(
    st.sampled_from([b"", b"ok", b"x" * 5000, _BOMB, gzip.compress(b"ok"), b"\x1f\x8b", b"2\r\nok\r\n0\r\n\r\n"]),
    st.binary(max_size=30),
    st.lists(
        st.tuples(st.sampled_from([b"2", b"02", b"2;a=b", b"2 ", b"-2", b"zz", b"ffffffffffffffff", b"0"]), _ENDS)
        .map(lambda two: two[0] + two[1] + b"ok\r\n"),
        max_size=4,
    ).map(b"".join),
)  # fmt: skip


@st.composite
def raw_response(draw: st.DrawFn) -> bytes:
    """Generates bytes that resemble an HTTP/1.1 response, but may be malformed."""
    lines = [b" ".join((draw(_VERSION), draw(_STATUS), draw(st.sampled_from([b"OK", b"", b"\xff\x00"]))))]
    lines += draw(st.lists(_HEADER, max_size=5))
    return b"".join(line + draw(_ENDS) for line in (*lines, b"")) + draw(_BODY)


@st.composite
def fuzzed_responses(draw: st.DrawFn) -> bytes:
    """Generates consecutive responses, sometimes with corrupted bytes."""
    text = b"".join(draw(st.lists(raw_response(), min_size=1, max_size=3)))
    text = b"HTTP/1.1 102 X\r\nX: y\r\n\r\n" * draw(st.sampled_from([0] * 20 + [1, 16, 17, 3000])) + text
    for _ in range(draw(st.sampled_from([0, 0, 0, 1, 3]))):
        place = draw(st.integers(0, len(text)))
        text = text[:place] + draw(st.binary(max_size=3)) + text[place + draw(st.integers(0, 3)) :]
    return text


def split_randomly(text: bytes, cuts: int) -> list[bytes]:
    """Splits `text` at up to 8 random positions. `cuts` is the random seed and also determines their number."""
    rng = random.Random(cuts)
    places = sorted(rng.randrange(len(text) + 1) for _ in range(cuts % 9))
    return [text[start:end] for start, end in pairwise([0, *places, len(text)]) if end > start]
