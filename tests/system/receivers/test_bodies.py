"""How a replica handles oversized or malformed responses: what it stores, and how much memory it uses."""

import gzip

import pytest

from tests.support.queries import rows, until, value
from tests.support.receiver import Connection, respond_with
from tests.system.receivers.hostile import Receivers

pytestmark = pytest.mark.linux

DONE = b"HTTP/1.1 200 OK\r\n"
NO_BODY = b"Content-Length: 0\r\n\r\n"
GIGABYTE = 2**30


async def test_1_gib_response_body_is_not_read_to_the_end(receivers: Receivers) -> None:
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


async def test_only_the_first_4_kib_of_a_gzip_bomb_are_stored(receivers: Receivers) -> None:
    bomb = gzip.compress(bytes(2**26))
    head = b"HTTP/1.1 500 X\r\nContent-Encoding: gzip\r\nContent-Length: %d\r\n\r\n" % len(bomb)
    result = await receivers.deliver(receivers.destination(), respond_with(head + bomb))
    assert result.failed == [("status", 500)]
    kept = "SELECT octet_length(response) FROM outbox.attempt WHERE job_id = %s"
    assert await value(receivers.database, kept, result.job) == 4096


async def test_410_with_a_malformed_body_pauses_the_destination(receivers: Receivers) -> None:
    destination = receivers.destination()
    destination.handler = respond_with(b"HTTP/1.1 410 X\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n")
    [job] = await receivers.job(destination)
    paused = "SELECT EXISTS (SELECT FROM outbox.destination WHERE name = %s AND paused_at IS NOT NULL)"
    await until(receivers.database, paused, destination.name)
    assert await receivers.failed(job) == [("status", 410)]
    assert await rows(receivers.database, "SELECT status, attempts FROM outbox.job WHERE id = %s", job) == [
        ("pending", 0)
    ]


async def test_too_many_1xx_responses_are_a_protocol_error(receivers: Receivers) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(b"HTTP/1.1 102 Processing\r\n\r\n" * 17)
        await connection.until_lost()

    result = await receivers.deliver(receivers.destination(), handler)
    assert result.failed == [("protocol", None)]


@pytest.mark.parametrize("status", [200, 500])
async def test_invalid_utf_8_in_a_header_does_not_change_the_outcome(receivers: Receivers, status: int) -> None:
    response = b"HTTP/1.1 %d \xff\r\nX: \xff\xfe\xc3\r\nRetry-After: \xb2\r\n%s" % (status, NO_BODY)
    result = await receivers.deliver(receivers.destination(), respond_with(response))
    assert result.failed == ([] if status == 200 else [("status", 500)])


async def test_null_byte_in_the_response_body_is_stored(receivers: Receivers) -> None:
    result = await receivers.deliver(
        receivers.destination(), respond_with(b"HTTP/1.1 500 X\r\nContent-Length: 3\r\n\r\na\0\xff")
    )
    kept = "SELECT response FROM outbox.attempt WHERE job_id = %s"
    assert await value(receivers.database, kept, result.job) == b"a\0\xff"
