"""Receivers whose responses are too long, truncated or not HTTP."""

import gzip

import pytest

from tests.support.receiver import Connection, answering
from tests.support.table import rows, until, value
from tests.system.receivers.hostile import Receivers

pytestmark = pytest.mark.linux

DONE = b"HTTP/1.1 200 OK\r\n"
NO_BODY = b"Content-Length: 0\r\n\r\n"
GIGABYTE = 2**30


async def test_a_response_body_of_a_gigabyte_is_not_read(receivers: Receivers) -> None:
    written = 0

    async def handler(connection: Connection) -> None:
        nonlocal written
        await connection.request()
        await connection.write(DONE + b"Content-Length: %d\r\n\r\n" % GIGABYTE)
        while written < GIGABYTE:
            await connection.write(bytes(2**16))
            written += 2**16

    result = await receivers.deliver(receivers.destination(), handler)
    assert (result.status, result.failed) == ("done", [])
    assert written < 2**25, "more than the kernel's buffers"


async def test_only_the_first_4_kib_of_a_gzip_bomb_are_kept(receivers: Receivers) -> None:
    bomb = gzip.compress(bytes(2**26))
    head = b"HTTP/1.1 500 X\r\nContent-Encoding: gzip\r\nContent-Length: %d\r\n\r\n" % len(bomb)
    result = await receivers.deliver(receivers.destination(), answering(head + bomb))
    assert result.failed == [("status", 500)]
    kept = "SELECT octet_length(response) FROM outbox.attempt WHERE job_id = %s"
    assert await value(receivers.database, kept, result.job) == 4096


async def test_invalid_gzip_is_kept_as_received(receivers: Receivers) -> None:
    head = b"HTTP/1.1 500 X\r\nContent-Encoding: gzip\r\nContent-Length: 8\r\n\r\n"
    result = await receivers.deliver(receivers.destination(), answering(head + b"not gzip"))
    assert result.failed == [("status", 500)]
    kept = "SELECT response FROM outbox.attempt WHERE job_id = %s"
    assert await value(receivers.database, kept, result.job) == b"not gzip"


BROKEN = {
    "a chunk size of zz": b"Transfer-Encoding: chunked\r\n\r\nzz\r\nhello\r\n",
    "a negative chunk size": b"Transfer-Encoding: chunked\r\n\r\n-5\r\nhello\r\n",
    "a chunk size that overflows": b"Transfer-Encoding: chunked\r\n\r\nfffffffffffffffff\r\nhello\r\n",
    "nonsense after a chunk": b"Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\nnonsense\r\n",
    "a chunk that is cut": b"Transfer-Encoding: chunked\r\n\r\n5\r\nhel",
    "a body that is cut": b"Content-Length: 100\r\n\r\nhal",
    "bad gzip": b"Content-Encoding: gzip\r\nContent-Length: 8\r\n\r\nnot gzip",
    "gzip that is cut": b"Content-Encoding: gzip\r\nContent-Length: 100\r\n\r\n\x1f\x8b",
}


@pytest.mark.parametrize("body", BROKEN.values(), ids=BROKEN.keys())
@pytest.mark.parametrize("status", [200, 500])
async def test_a_malformed_body_does_not_change_the_outcome(receivers: Receivers, status: int, body: bytes) -> None:
    result = await receivers.deliver(receivers.destination(), answering(b"HTTP/1.1 %d X\r\n%s" % (status, body)))
    assert (result.status, result.failed) == (("done", []) if status == 200 else ("dead", [("status", 500)]))


@pytest.mark.parametrize("status", [200, 500])
async def test_a_reset_during_the_body_does_not_change_the_outcome(receivers: Receivers, status: int) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(b"HTTP/1.1 %d X\r\nContent-Length: 100\r\n\r\nhal" % status)
        connection.reset()

    result = await receivers.deliver(receivers.destination(), handler)
    assert (result.status, result.failed) == (("done", []) if status == 200 else ("dead", [("status", 500)]))


async def test_a_410_with_a_malformed_body_pauses_the_destination(receivers: Receivers) -> None:
    destination = receivers.destination()
    destination.handler = answering(b"HTTP/1.1 410 X\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n")
    [job] = await receivers.job(destination)
    paused = "SELECT EXISTS (SELECT FROM outbox.destination WHERE name = %s AND paused_at IS NOT NULL)"
    await until(receivers.database, paused, destination.name)
    assert await receivers.failed(job) == [("status", 410)]
    assert await rows(receivers.database, "SELECT status, attempts FROM outbox.job WHERE id = %s", job) == [
        ("pending", 0)
    ]


@pytest.mark.parametrize(
    "head",
    [
        b"X: " + b"a" * 2**20,
        b"X: a\r\n" * 50_000 + b"X: a",
        b"Content-Length: 1\r\nContent-Length: 2",
        b"Content-Length: -1",
        b"Content-Length: 99999999999999999999999",
    ],
    ids=["1 MB in one header", "50,000 headers", "two lengths", "a negative length", "a length of 23 digits"],
)
async def test_oversized_or_invalid_headers_are_a_protocol_fault(receivers: Receivers, head: bytes) -> None:
    result = await receivers.deliver(receivers.destination(), answering(DONE + head + b"\r\n\r\nab"))
    assert result.failed == [("protocol", None)]


@pytest.mark.parametrize(
    "line",
    [
        b"SSH-2.0-OpenSSH_9.2p1",
        b"HTTP/1.1 099 X",
        b"HTTP/1.1 000 X",
        b"HTTP/1.1 600 X",
        b"HTTP/1.1 20 OK",
        b"HTTP/1.1 2000",
        b"RTSP/1.0 200 OK",
        b"HTTP/2.0 200 OK",
        b"http/1.1 200 OK",
        b"\r\nHTTP/1.1 200 OK",
    ],
)
async def test_an_invalid_status_line_is_a_protocol_fault(receivers: Receivers, line: bytes) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(line + b"\r\n" + NO_BODY)
        await connection.until_lost()

    result = await receivers.deliver(receivers.destination(), handler)
    assert result.failed == [("protocol", None)]


async def test_endless_interim_responses_are_a_protocol_fault(receivers: Receivers) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(b"HTTP/1.1 102 Processing\r\n\r\n" * 17)
        await connection.until_lost()

    result = await receivers.deliver(receivers.destination(), handler)
    assert result.failed == [("protocol", None)]


@pytest.mark.parametrize("status", [200, 500])
async def test_invalid_utf_8_in_a_header_does_not_change_the_outcome(receivers: Receivers, status: int) -> None:
    answer = b"HTTP/1.1 %d \xff\r\nX: \xff\xfe\xc3\r\nRetry-After: \xb2\r\n%s" % (status, NO_BODY)
    result = await receivers.deliver(receivers.destination(), answering(answer))
    assert result.failed == ([] if status == 200 else [("status", 500)])


async def test_data_after_the_body_does_not_affect_the_next_job(receivers: Receivers) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(DONE + b"Content-Length: 1\r\n\r\nfHTTP/1.1 500 X\r\nContent-Length: 0\r\n\r\n")
        await connection.until_lost()

    destination = receivers.destination()
    for _ in range(2):
        result = await receivers.deliver(destination, handler)
        assert (result.status, result.failed) == ("done", [])


async def test_a_null_byte_in_the_response_is_kept(receivers: Receivers) -> None:
    result = await receivers.deliver(
        receivers.destination(), answering(b"HTTP/1.1 500 X\r\nContent-Length: 3\r\n\r\na\0\xff")
    )
    kept = "SELECT response FROM outbox.attempt WHERE job_id = %s"
    assert await value(receivers.database, kept, result.job) == b"a\0\xff"
