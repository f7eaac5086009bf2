"""Where a response ends, and whether its connection can be reused (RFC 9112, sections 6 and 9)."""

import pytest

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, Response
from tests.support.receiver import HEADERS, OK, Connection, Handler, raw_receiver


def repeating(response: bytes) -> Handler:
    """Returns a handler that sends the same response to every request on a connection."""

    async def handler(connection: Connection) -> None:
        while True:
            await connection.request()
            await connection.write(response)

    return handler


async def connections(sender: Sender, response: bytes) -> tuple[list[tuple[int, bytes]], int]:
    """Sends three requests. Returns each response's status and body, and the number of connections used."""
    async with raw_receiver(repeating(response)) as receiver:
        results = [await sender.send(receiver.destination(), HEADERS, b"{}") for _ in range(3)]
    assert all(isinstance(result, Response) for result in results), results
    return [(result.status, result.body) for result in results if isinstance(result, Response)], len(
        receiver.connections
    )


_OK = b"HTTP/1.1 200 OK\r\n"
_LENGTH = b"Content-Length: 2\r\n\r\nok"
_CHUNKS = b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n"

KEPT = {
    "length": _OK + _LENGTH,
    "chunks": _OK + b"Transfer-Encoding: chunked\r\n\r\n1\r\no\r\n1\r\nk\r\n0\r\n\r\n",
    "chunk extensions": _OK + b"Transfer-Encoding: chunked\r\n\r\n2;a=b\r\nok\r\n0\r\n\r\n",
    "blanks after the size": _OK + b"Transfer-Encoding: chunked\r\n\r\n2  \r\nok\r\n0\r\n\r\n",
    "trailers": _OK + _CHUNKS + b"X: y\r\n\r\n",
    "a length in the trailers": _OK + _CHUNKS + b"Content-Length: 5\r\n\r\n",
    "bare LF": b"HTTP/1.1 200 OK\nContent-Length: 2\n\nok",
    "folded header": _OK + b"X: a\r\n b\r\n" + _LENGTH,
    "NUL in a header": _OK + b"X: a\0b\r\n" + _LENGTH,
    "no reason": b"HTTP/1.1 200\r\n" + _LENGTH,
    "1.0 that is kept": b"HTTP/1.0 200 OK\r\nConnection: keep-alive\r\n" + _LENGTH,
    "an upgrade only offered": _OK + b"Connection: upgrade\r\nUpgrade: h2c\r\n" + _LENGTH,
    "interim first": b"HTTP/1.1 102 X\r\n\r\n" + _OK + _LENGTH,
    "interim that says close": b"HTTP/1.1 100 X\r\nConnection: close\r\n\r\n" + _OK + _LENGTH,
    "interim that says chunked": b"HTTP/1.1 100 X\r\nTransfer-Encoding: chunked\r\n\r\n" + _OK + _LENGTH,
}


@pytest.mark.parametrize("response", KEPT.values(), ids=KEPT.keys())
async def test_response_with_unambiguous_framing_keeps_the_connection_open(sender: Sender, response: bytes) -> None:
    assert await connections(sender, response) == ([(200, b"ok")] * 3, 1)


@pytest.mark.parametrize(
    ("status", "length"),
    [
        (204, b""), (204, b"Content-Length: 0\r\n"),
        (304, b""), (304, b"Content-Length: 0\r\n"), (304, b"Content-Length: 5\r\n"),
    ],
)  # fmt: skip
async def test_bodiless_204_or_304_keeps_the_connection_open(sender: Sender, status: int, length: bytes) -> None:
    assert await connections(sender, b"HTTP/1.1 %d X\r\n%s\r\n" % (status, length)) == ([(status, b"")] * 3, 1)


async def test_204_with_a_nonzero_content_length_closes_the_connection(sender: Sender) -> None:
    # RFC 9110, section 8.6 forbids this. If the receiver did send a body, it would be read as the next response.
    assert await connections(sender, b"HTTP/1.1 204 X\r\nContent-Length: 5\r\n\r\n") == ([(204, b"")] * 3, 3)


async def test_304_with_chunked_encoding_closes_the_connection(sender: Sender) -> None:
    assert await connections(sender, b"HTTP/1.1 304 X\r\nTransfer-Encoding: chunked\r\n\r\n") == ([(304, b"")] * 3, 3)


ENDING = {
    # RFC 9112, section 6.3: Transfer-Encoding overrides Content-Length, but a receiver that sends both is unreliable.
    "length and chunks": _OK + b"Content-Length: 5\r\n" + _CHUNKS + b"\r\n",
    "chunks and length": _OK + b"Transfer-Encoding: chunked\r\nContent-Length: 5\r\n\r\n2\r\nok\r\n0\r\n\r\n",
    "chunks in 1.0": b"HTTP/1.0 200 OK\r\nConnection: keep-alive\r\n" + _CHUNKS + b"\r\n",
    "close": b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok",
    "1.0": b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok",
}


@pytest.mark.parametrize("response", ENDING.values(), ids=ENDING.keys())
async def test_response_with_ambiguous_framing_or_no_keep_alive_closes_the_connection(
    sender: Sender, response: bytes
) -> None:
    assert await connections(sender, response) == ([(200, b"ok")] * 3, 3)


@pytest.mark.parametrize("head", [b"HTTP/1.1 200 OK\r\n\r\n", b"HTTP/1.0 200 OK\r\n\r\n"])
async def test_response_without_a_length_ends_when_the_connection_closes(sender: Sender, head: bytes) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(head + b"fine")

    async with raw_receiver(handler) as receiver:
        for _ in range(2):
            result = await sender.send(receiver.destination(), HEADERS, b"{}")
            assert isinstance(result, Response)
            assert result.body == b"fine"
    assert len(receiver.connections) == 2


async def test_trailers_are_not_included_in_the_response_headers(sender: Sender) -> None:
    response = b"HTTP/1.1 429 X\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nRetry-After: 9\r\n\r\n"
    async with raw_receiver(repeating(response)) as receiver:
        result = await sender.send(receiver.destination(), HEADERS, b"{}")
    assert isinstance(result, Response)
    assert "retry-after" not in result.headers


def endless(start: bytes, again: bytes) -> Handler:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(start)
        while not connection.writer.transport.is_closing():
            await connection.write(again)

    return handler


@pytest.mark.parametrize("again", [b"X: y\r\n", b"x" * 6], ids=["trailers", "one trailer"])
async def test_response_with_endless_trailers_is_still_returned(sender: Sender, again: bytes) -> None:
    start = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX: "
    async with raw_receiver(endless(start, again * 100)) as receiver:
        result = await sender.send(receiver.destination(deadline_s=60.0), HEADERS, b"{}")
    assert isinstance(result, Response)
    assert (result.status, result.body) == (200, b"ok")


@pytest.mark.parametrize(
    ("start", "again"),
    [
        (b"", b"HTTP/1.1 103 X\r\nLink: a\r\n\r\n"),
        (b"HTTP/1.1 200 OK\r\n", b"X: y\r\n"),
        (b"HTTP/1.1 200 OK\r\nX: ", b"y"),
    ],
    ids=["interim responses", "headers", "one header"],
)
async def test_endless_headers_are_a_protocol_error(sender: Sender, start: bytes, again: bytes) -> None:
    async with raw_receiver(endless(start, again * 100)) as receiver:
        result = await sender.send(receiver.destination(deadline_s=60.0), HEADERS, b"{}")
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.PROTOCOL


async def test_complete_body_over_4096_bytes_is_truncated_and_keeps_the_connection_open(sender: Sender) -> None:
    page = b"x" * 6000
    async with raw_receiver(repeating(b"HTTP/1.1 500 X\r\nContent-Length: 6000\r\n\r\n" + page)) as receiver:
        for _ in range(3):
            result = await sender.send(receiver.destination(), HEADERS, b"{}")
            assert isinstance(result, Response)
            assert result.body == page[:4096]
        assert isinstance(await sender.send(receiver.destination(), HEADERS, b"{}"), Response)
    assert len(receiver.connections) == 1


async def test_data_after_the_response_closes_the_connection(sender: Sender) -> None:
    async with raw_receiver(repeating(OK + OK[:10])) as receiver:
        for _ in range(3):
            result = await sender.send(receiver.destination(), HEADERS, b"{}")
            assert isinstance(result, Response)
            assert (result.status, result.body) == (200, b"ok")
    assert len(receiver.connections) == 3
