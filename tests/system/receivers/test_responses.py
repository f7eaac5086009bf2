"""How a replica handles status codes, redirects and endless responses. tests/unit/http covers response parsing."""

import asyncio

import pytest

from tests.support.receiver import Connection, Handler, respond_with
from tests.system.receivers.hostile import Receivers, never

pytestmark = pytest.mark.linux

NO_BODY = b"Content-Length: 0\r\n\r\n"


@pytest.mark.parametrize("status", [200, 202, 204])
async def test_2xx_status_marks_the_job_done(receivers: Receivers, status: int) -> None:
    result = await receivers.deliver(
        receivers.destination(), respond_with(b"HTTP/1.1 %d X\r\nConnection: close\r\n\r\n" % status)
    )
    assert (result.status, result.attempts, result.failed) == ("done", 1, [])


@pytest.mark.parametrize("status", [304, 404, 408, 425, 500, 599])
async def test_non_2xx_status_is_a_failed_attempt(receivers: Receivers, status: int) -> None:
    result = await receivers.deliver(
        receivers.destination(), respond_with(b"HTTP/1.1 %d X\r\nConnection: close\r\n\r\n" % status)
    )
    assert (result.status, result.attempts, result.failed) == ("dead", 1, [("status", status)])


@pytest.mark.parametrize("status", [301, 307])
async def test_redirect_is_not_followed_and_its_target_host_is_recorded(receivers: Receivers, status: int) -> None:
    destination, other = receivers.destination(), receivers.destination()
    elsewhere = b"Location: http://localhost:%d/stolen?token=1\r\n" % other.receiver.port
    result = await receivers.deliver(destination, respond_with(b"HTTP/1.1 %d X\r\n%s%s" % (status, elsewhere, NO_BODY)))
    assert result.failed == [("status", status)]
    assert (await receivers.detail(result.job)).endswith(", redirect to host localhost not followed")
    assert other.connections == []


async def test_same_host_redirect_is_recorded_as_a_changed_path(receivers: Receivers) -> None:
    response = b"HTTP/1.1 308 X\r\nLocation: /moved\r\n%s" % NO_BODY
    result = await receivers.deliver(receivers.destination(), respond_with(response))
    assert "redirect not followed: the new URL has another path" in await receivers.detail(result.job)


def dripping(start: bytes) -> Handler:
    """Returns a handler that sends `start`, and then one byte at a time forever."""

    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(start)
        while True:
            await connection.write(b"x")
            await asyncio.sleep(0.01)

    return handler


async def test_endless_response_headers_time_out_and_delay_no_other_destination(receivers: Receivers) -> None:
    handler = dripping(b"HTTP/1.1 200 OK\r\nX: ")
    result = await receivers.deliver(receivers.destination(kind="impatient"), handler)
    assert result.failed == [("deadline", None)]
    assert await receivers.delays_nobody(receivers.destination(), handler)


async def test_40_hanging_requests_delay_no_other_destination(receivers: Receivers) -> None:
    """The hanging requests fill all slots of one destination, and take one slot of a second destination."""
    busy, other = receivers.destination(kind="impatient"), receivers.destination(kind="impatient")

    async def hang(connection: Connection) -> None:
        await connection.request()
        await never()

    busy.handler = other.handler = hang
    jobs = [*await receivers.job(busy, count=40), *await receivers.job(other)]
    assert await receivers.delays_nobody(receivers.destination(), hang, count=40)
    for job in jobs:
        result = await receivers.result(job)
        assert result.failed == [("deadline", None)]
