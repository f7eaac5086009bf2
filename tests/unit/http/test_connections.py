"""Connections are reused, replaced if they are stale, and always closed."""

import asyncio
import gc
import os
import resource
import sys
from collections.abc import Iterator

import pytest

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, RequestResult, Response
from tests.support.receiver import HEADERS, OK, Connection, Receiver, keep_responding, raw_receiver
from tests.unit.http.closing import CLOSE_S


async def send(sender: Sender, receiver: Receiver, **settings: object) -> RequestResult:
    return await sender.send(receiver.destination(**settings), HEADERS, b"{}")


async def test_consecutive_requests_use_one_connection(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as receiver:
        for _ in range(200):
            assert isinstance(await send(sender, receiver), Response)
    assert len(receiver.connections) == 1


async def test_response_split_across_tcp_segments_keeps_the_connection_reusable(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        while True:
            await connection.request()
            for segment in (OK[:-2], OK[-2:-1], OK[-1:]):
                await connection.write(segment)
                await asyncio.sleep(0.005)  # otherwise the kernel joins the segments

    async with raw_receiver(handler) as receiver:
        for _ in range(5):
            result = await send(sender, receiver)
            assert isinstance(result, Response)
            assert result.body == b"ok"
    assert len(receiver.connections) == 1


@pytest.mark.parametrize("how", ["closed", "reset"])
async def test_request_on_a_stale_connection_is_resent(sender: Sender, how: str) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(OK)
        await connection.request()
        if connection.number > 1:
            await connection.write(OK)
        elif how == "reset":
            connection.reset()

    async with raw_receiver(handler) as receiver:
        assert isinstance(await send(sender, receiver), Response)
        assert isinstance(await send(sender, receiver), Response)
    assert len(receiver.connections) == 2


async def test_resent_request_uses_a_new_connection_instead_of_another_idle_one(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        if connection.number == 4:
            all_in.set()
        await all_in.wait()
        await connection.write(OK)
        if connection.number <= 4:
            await connection.request()

    all_in = asyncio.Event()
    async with raw_receiver(handler) as receiver:
        await asyncio.gather(*(send(sender, receiver) for _ in range(4)))
        assert isinstance(await send(sender, receiver), Response)
    assert len(receiver.connections) == 5


async def test_reset_of_an_idle_connection_logs_no_asyncio_error(
    sender: Sender, caplog: pytest.LogCaptureFixture
) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(OK[:-1])
        await asyncio.sleep(0.01)  # otherwise the kernel joins the segments
        await connection.write(OK[-1:])
        await may_respond.wait()
        connection.reset()

    gc.collect()
    caplog.clear()  # drop records caused by garbage from earlier tests
    may_respond = asyncio.Event()
    async with raw_receiver(handler) as receiver:
        for _ in range(2):
            assert isinstance(await send(sender, receiver), Response)
            may_respond.set()
    gc.collect()
    assert [record.message for record in caplog.records if record.name == "asyncio"] == []


async def test_receiver_closing_idle_connections_causes_no_request_errors(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(OK)

    async with raw_receiver(handler) as receiver:
        for _ in range(50):
            assert isinstance(await send(sender, receiver), Response)
    assert len(receiver.connections) == 50


async def test_request_on_a_stale_connection_is_resent_only_once(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        if connection.number == 1:
            await connection.request()
            await connection.write(OK)
        await connection.request()
        connection.reset()

    async with raw_receiver(handler) as receiver:
        assert isinstance(await send(sender, receiver), Response)
        result = await send(sender, receiver)
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.READ
    assert len(receiver.connections) == 2


async def test_request_that_fails_on_a_new_connection_is_not_resent(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        connection.reset()

    async with raw_receiver(handler) as receiver:
        assert isinstance(await send(sender, receiver), RequestError)
    assert len(receiver.connections) == 1


EARLY_HINTS = b"HTTP/1.1 103 Early Hints\r\nLink: </a>; rel=preload\r\n\r\n"


@pytest.mark.parametrize("begun", [b"H", b"HTTP/1.1 200 OK\r\nConte", EARLY_HINTS], ids=["byte", "half", "103"])
@pytest.mark.parametrize("how", ["closed", "reset"])
async def test_request_is_not_resent_after_a_partial_response(sender: Sender, begun: bytes, how: str) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(OK)
        await connection.request()
        await connection.write(begun)
        await asyncio.sleep(0.01)  # otherwise the reset arrives before the data
        if how == "reset":
            connection.reset()

    async with raw_receiver(handler) as receiver:
        assert isinstance(await send(sender, receiver), Response)
        result = await send(sender, receiver)
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.READ
    assert len(receiver.connections) == 1


async def test_large_request_is_resent_if_a_reused_connection_is_reset_during_the_upload(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        if connection.number == 1:
            await connection.request()
            await connection.write(OK)
            await connection.head()
            connection.reset()
        else:
            arrived.append((await connection.request())[1])
            await connection.write(OK)

    arrived: list[bytes] = []
    body = os.urandom(2**20)
    async with raw_receiver(handler, buffer_bytes=4096) as receiver:
        assert isinstance(await send(sender, receiver), Response)
        assert isinstance(await sender.send(receiver.destination(), HEADERS, body), Response)
    assert arrived == [body]


@pytest.mark.parametrize("earlier_s", [1.0, 600.0])
async def test_request_on_a_reused_connection_has_its_own_deadline(
    sender: Sender, start_clock, earlier_s: float
) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(OK)
        await connection.request()
        start_clock()
        await connection.until_lost()

    clock = asyncio.get_running_loop().time
    async with raw_receiver(handler) as receiver, asyncio.timeout(30):
        assert isinstance(await send(sender, receiver, deadline_s=earlier_s), Response)
        began_s = clock()
        result = await send(sender, receiver, deadline_s=1.5)
        assert clock() - began_s > 1.49
    assert result == RequestError(ErrorClass.DEADLINE, "timed out after 1.5 s while waiting for the response")
    assert len(receiver.connections) == 1


async def test_resent_request_is_still_subject_to_the_deadline(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        if connection.number == 1:
            await connection.request()
            await connection.write(OK)
            await connection.request()
        else:
            await connection.until_lost()

    async with raw_receiver(handler) as receiver:
        assert isinstance(await send(sender, receiver), Response)
        result = await send(sender, receiver, deadline_s=1.0)
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.DEADLINE


async def test_unsolicited_data_does_not_become_the_next_response(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(OK)
        if connection.number == 1:
            await connection.write(b"HTTP/1.1 500 X\r\nContent-Length: 0\r\n\r\n")
            await connection.until_lost()

    async with raw_receiver(handler) as receiver:
        assert isinstance(await send(sender, receiver), Response)
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)
        result = await send(sender, receiver)
    assert isinstance(result, Response)
    assert result.status == 200


@pytest.mark.parametrize("framing", [b"Content-Length: 5", b"Transfer-Encoding: chunked"])
async def test_body_sent_with_a_204_is_not_read_as_the_next_response(sender: Sender, framing: bytes) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(b"HTTP/1.1 204 No Content\r\n" + framing + b"\r\n\r\n")
        await connection.request()
        await connection.write(b"5\r\nhello\r\n0\r\n\r\n")

    async with raw_receiver(handler) as receiver:
        results = [await send(sender, receiver) for _ in range(2)]
    assert [result.status for result in results if isinstance(result, Response)] == [204, 204]
    assert len(receiver.connections) == 2


async def test_idle_connection_keeps_no_reference_to_the_request_body(sender: Sender) -> None:
    body = b"x" * (1 << 20)
    references = sys.getrefcount(body)
    async with raw_receiver(keep_responding) as receiver:
        assert isinstance(await sender.send(receiver.destination(), HEADERS, body), Response)
        assert sys.getrefcount(body) == references


@pytest.fixture
def _many_files() -> Iterator[None]:
    """Raises the open file limit. This process holds both ends of each connection, and macOS defaults to 256."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 4096), hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.usefixtures("_many_files")
async def test_500_concurrent_requests_succeed_after_500_were_canceled(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        if connection.number <= 500:
            if connection.number == 500:
                all_in.set()
            await connection.until_lost()
        else:
            await connection.write(OK)
            await keep_responding(connection)

    all_in = asyncio.Event()
    async with raw_receiver(handler) as receiver:
        cancelled = [asyncio.create_task(send(sender, receiver, deadline_s=60.0)) for _ in range(500)]
        await asyncio.wait_for(all_in.wait(), 30)
        for task in cancelled:
            task.cancel()
        ends = await asyncio.gather(*cancelled, return_exceptions=True)
        assert all(isinstance(end, asyncio.CancelledError) for end in ends)
        results = await asyncio.gather(*(send(sender, receiver, deadline_s=60.0) for _ in range(500)))
        assert all(isinstance(result, Response) for result in results)
        for connection in receiver.connections[:500]:
            await asyncio.wait_for(connection.lost.wait(), CLOSE_S)
    assert len(receiver.connections) <= 1000


async def test_canceling_a_request_at_any_point_does_not_affect_the_next_request(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as receiver:
        for turns in range(60):
            task = asyncio.create_task(send(sender, receiver))
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            result = await send(sender, receiver)
            assert isinstance(result, Response)
            assert result.body == b"ok"


async def test_different_egress_policies_share_no_connection(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as receiver:
        assert isinstance(await send(sender, receiver, egress="any"), Response)
        assert isinstance(await send(sender, receiver, egress=("127.0.0.0/8",)), Response)
        refused = await send(sender, receiver, egress="public")
    assert isinstance(refused, RequestError)
    assert refused.error_class is ErrorClass.EGRESS
    assert len(receiver.connections) == 2


async def test_closing_the_sender_closes_idle_connections() -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(OK)
        await connection.until_lost()

    async with raw_receiver(handler) as receiver:
        async with Sender() as sender:
            await send(sender, receiver)
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)
