"""The sender returns the receiver's response unchanged, within its size and time limits."""

import asyncio
import gzip
import os

import pytest

from relay.http.sender import Sender
from relay.model.delivery import Response
from tests.support.receiver import HEADERS, OK, OVERSIZED_BYTES, Connection, raw_receiver, respond_with
from tests.unit.http.closing import CLOSE_S


async def send_and_receive(sender: Sender, *segments: bytes) -> Response:
    async with raw_receiver(respond_with(*segments)) as receiver:
        result = await sender.send(receiver.destination(), HEADERS, b"{}")
    assert isinstance(result, Response), result
    return result


@pytest.mark.parametrize("status", [200, 202, 204, 304, 404, 410, 429, 503, 599])
async def test_any_final_status_code_is_returned_as_a_response(sender: Sender, status: int) -> None:
    assert (await send_and_receive(sender, b"HTTP/1.1 %d X\r\nConnection: close\r\n\r\n" % status)).status == status


async def test_header_names_are_lower_case(sender: Sender) -> None:
    result = await send_and_receive(sender, b"HTTP/1.1 429 X\r\nRetry-AFTER: 7\r\nContent-Length: 0\r\n\r\n")
    assert result.headers["retry-after"] == "7"


async def test_invalid_utf_8_in_a_header_is_accepted(sender: Sender) -> None:
    result = await send_and_receive(sender, b"HTTP/1.1 200 OK\r\nX: \xff\xfe\r\nContent-Length: 0\r\n\r\n")
    assert result.headers["x"].encode("utf-8")


async def test_redirect_is_returned_and_not_followed(sender: Sender) -> None:
    async with (
        raw_receiver(respond_with(OK)) as target,
        raw_receiver(
            respond_with(b"HTTP/1.1 301 X\r\nLocation: http://127.0.0.1:%d/\r\nContent-Length: 0\r\n\r\n" % target.port)
        ) as receiver,
    ):
        result = await sender.send(receiver.destination(), HEADERS, b"{}")
    assert isinstance(result, Response)
    assert (result.status, target.connections) == (301, [])


@pytest.mark.parametrize("interim", [b"100 Continue\r\n", b"103 Early Hints\r\nLink: </a>; rel=preload\r\n"])
@pytest.mark.parametrize("segments", [1, 2])
async def test_interim_responses_are_skipped(sender: Sender, interim: bytes, segments: int) -> None:
    parts = [b"HTTP/1.1 " + interim + b"\r\n", OK]
    assert (await send_and_receive(sender, *(parts if segments == 2 else [b"".join(parts)]))).status == 200


async def test_101_is_returned_and_closes_the_connection(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n")
        await connection.until_lost()

    async with raw_receiver(handler) as receiver:
        result = await sender.send(receiver.destination(), HEADERS, b"{}")
        assert isinstance(result, Response)
        assert result.status == 101
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)


async def test_http_1_0_body_ends_when_the_connection_closes(sender: Sender) -> None:
    assert (await send_and_receive(sender, b"HTTP/1.0 200 OK\r\n\r\nfine", b", thanks")).body == b"fine, thanks"


@pytest.mark.parametrize("rest", [b"", b"too large"])
async def test_response_that_arrives_during_the_upload_closes_the_connection(sender: Sender, rest: bytes) -> None:
    async def handler(connection: Connection) -> None:
        await connection.head()
        await connection.write(b"HTTP/1.1 413 X\r\nContent-Length: %d\r\n\r\n" % len(rest))
        await asyncio.sleep(0.01)  # otherwise the kernel joins the segments
        await connection.write(rest)
        await responded.wait()
        await connection.until_lost()

    responded = asyncio.Event()
    async with raw_receiver(handler, buffer_bytes=4096) as receiver:
        result = await sender.send(receiver.destination(), HEADERS, bytes(OVERSIZED_BYTES))
        responded.set()
        assert isinstance(result, Response)
        assert (result.status, result.body) == (413, rest)
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)
    assert receiver.connections[0].read < OVERSIZED_BYTES, "the rest of the body was sent although nobody reads it"


async def test_huge_response_body_is_truncated_without_being_read_to_the_end(sender: Sender) -> None:
    written = 0

    async def handler(connection: Connection) -> None:
        nonlocal written
        await connection.request()
        await connection.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1073741824\r\n\r\n")
        try:
            while written < 2**30:
                await connection.write(bytes(2**16))
                written += 2**16
        finally:
            connection.lost.set()

    async with raw_receiver(handler) as receiver:
        result = await sender.send(receiver.destination(), HEADERS, b"{}")
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)
    assert isinstance(result, Response)
    assert (result.status, result.body) == (200, bytes(4096))
    assert written < 2**25, "the sender read more than what is in the kernel's buffers"


@pytest.mark.parametrize("name", [b"gzip", b"gzip ", b"\tGZIP\t ", b"x-gzip"])
async def test_gzip_is_decoded(sender: Sender, name: bytes) -> None:
    body = gzip.compress(b"no such order")
    head = b"HTTP/1.1 422 X\r\nContent-Encoding: %s\r\nContent-Length: %d\r\n\r\n" % (name, len(body))
    result = await send_and_receive(sender, head, body)
    assert result.body == b"no such order"


async def test_gzip_bomb_is_decompressed_only_up_to_the_limit(sender: Sender) -> None:
    bomb = gzip.compress(bytes(2**22))
    assert len(bomb) > 4096, "the sender must see only a part of it"
    result = await send_and_receive(sender, b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\n\r\n" + bomb)
    assert (result.status, result.body) == (200, bytes(4096))


async def test_invalid_gzip_is_kept_as_received(sender: Sender) -> None:
    result = await send_and_receive(sender, b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\n\r\nnot gzip")
    assert (result.status, result.body) == (200, b"not gzip")


@pytest.mark.parametrize(
    "head", [b"Content-Length: 100\r\n\r\n", b"Transfer-Encoding: chunked\r\n\r\n64\r\n"], ids=["length", "chunks"]
)
@pytest.mark.parametrize("how", ["closed", "reset"])
async def test_truncated_body_does_not_change_the_status(sender: Sender, head: bytes, how: str) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(b"HTTP/1.1 200 OK\r\n" + head + b"hal")
        await asyncio.sleep(0.01)  # otherwise the reset arrives before the headers
        if how == "reset":
            connection.reset()

    async with raw_receiver(handler) as receiver:
        result = await sender.send(receiver.destination(), HEADERS, b"{}")
    assert isinstance(result, Response)
    assert result.status == 200


@pytest.mark.parametrize("status", [200, 410, 429, 500])
@pytest.mark.parametrize("segments", [1, 2])
async def test_malformed_body_does_not_change_the_status(sender: Sender, segments: int, status: int) -> None:
    head = b"HTTP/1.1 %d X\r\nTransfer-Encoding: chunked\r\n\r\n" % status
    parts = [head + b"5\r\nhello\r\n", b"nonsense\r\n"]
    result = await send_and_receive(sender, *(parts if segments == 2 else [b"".join(parts)]))
    assert (result.status, result.body) == (status, b"hello")


async def test_response_with_a_stalled_body_is_returned_at_the_deadline(sender: Sender, start_clock) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nhal")
        start_clock()
        await connection.until_lost()

    async with raw_receiver(handler) as receiver:
        result = await sender.send(receiver.destination(deadline_s=0.5), HEADERS, b"{}")
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)
    assert isinstance(result, Response)
    assert (result.status, result.body) == (200, b"hal")


@pytest.mark.parametrize("size", [0, 1, 2**20])
async def test_request_body_is_sent_byte_for_byte(sender: Sender, size: int) -> None:
    body = os.urandom(size)
    arrived: list[bytes] = []

    async def handler(connection: Connection) -> None:
        arrived.append((await connection.request())[1])
        await connection.write(OK)

    async with raw_receiver(handler) as receiver:
        await sender.send(receiver.destination(), HEADERS, body)
    assert arrived == [body]


async def test_only_host_and_content_length_are_added_to_the_headers(sender: Sender) -> None:
    heads: list[bytes] = []

    async def handler(connection: Connection) -> None:
        heads.append((await connection.request())[0])
        await connection.write(OK)

    async with raw_receiver(handler) as receiver:
        await sender.send(receiver.destination(url=f"http://127.0.0.1:{receiver.port}/a%2Fb?c=d"), HEADERS, b"{}")
    line, *headers = heads[0].decode().split("\r\n")
    assert line == "POST /a%2Fb?c=d HTTP/1.1"
    assert sorted(headers) == sorted(
        [
            f"Host: 127.0.0.1:{receiver.port}",
            "Content-Type: application/json",
            "User-Agent: outbox-relay/test",
            "Content-Length: 2",
            "",
            "",
        ]
    )


async def test_cookies_are_not_sent_back(sender: Sender) -> None:
    heads: list[bytes] = []

    async def handler(connection: Connection) -> None:
        for _ in range(2):
            heads.append((await connection.request())[0])
            await connection.write(b"HTTP/1.1 200 OK\r\nSet-Cookie: a=b\r\nContent-Length: 0\r\n\r\n")

    async with raw_receiver(handler) as receiver:
        for _ in range(2):
            await sender.send(receiver.destination(), HEADERS, b"{}")
    assert len(heads) == 2
    assert b"ookie" not in b"".join(heads)
