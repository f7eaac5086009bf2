"""Which connection a request uses, and how long a connection is kept."""

import asyncio

import pytest

from relay.http import transport
from relay.http.sender import Sender
from relay.model.delivery import RequestResult, Response
from tests.support.receiver import HEADERS, OK, Connection, Receiver, keep_responding, raw_receiver
from tests.unit.http.closing import CLOSE_S


async def send(sender: Sender, receiver: Receiver) -> RequestResult:
    return await sender.send(receiver.destination(), HEADERS, b"{}")


class Rounds:
    """A handler that responds only after `size` requests have arrived."""

    def __init__(self, size: int) -> None:
        self.barrier = asyncio.Barrier(size)
        self.served: list[int] = []

    async def __call__(self, connection: Connection) -> None:
        while True:
            await connection.request()
            self.served.append(connection.number)
            await self.barrier.wait()
            await connection.write(OK)


async def test_pool_opens_one_connection_per_concurrent_request(sender: Sender) -> None:
    async with raw_receiver(Rounds(20)) as receiver:
        for _ in range(5):
            results = await asyncio.gather(*(send(sender, receiver) for _ in range(20)))
            assert all(isinstance(result, Response) for result in results)
    assert len(receiver.connections) == 20


async def test_most_recently_used_connection_is_reused_first(sender: Sender) -> None:
    rounds = Rounds(5)
    async with raw_receiver(rounds) as receiver:
        await asyncio.gather(*(send(sender, receiver) for _ in range(5)))
        rounds.served.clear()
        rounds.barrier = asyncio.Barrier(1)
        for _ in range(10):
            await send(sender, receiver)
    assert len(set(rounds.served)) == 1


async def test_idle_timeout_closes_idle_connections_but_not_busy_connections(
    sender: Sender, start_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport, "IDLE_TIMEOUT_S", 0.05)
    rounds = Rounds(2)
    async with raw_receiver(rounds) as receiver:
        await asyncio.gather(*(send(sender, receiver) for _ in range(2)))
        busy = asyncio.create_task(send(sender, receiver))
        while not rounds.barrier.n_waiting:
            await asyncio.sleep(0)
        [idle] = (each for each in receiver.connections if each.number != rounds.served[-1])
        start_clock()
        await asyncio.wait_for(idle.lost.wait(), CLOSE_S)
        await rounds.barrier.wait()
        assert isinstance(await busy, Response)
        for connection in receiver.connections:
            await asyncio.wait_for(connection.lost.wait(), CLOSE_S)
    assert len(receiver.connections) == 2


async def test_constantly_used_connection_is_replaced_after_connection_max_age_s(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as receiver:
        destination = receiver.destination(connection_max_age_s=0.05)
        while len(receiver.connections) < 4:
            result = await sender.send(destination, HEADERS, b"{}")
            assert isinstance(result, Response), result
        for connection in receiver.connections[:3]:
            await asyncio.wait_for(connection.lost.wait(), CLOSE_S)


async def test_connection_max_age_s_does_not_abort_a_request_in_flight(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await asyncio.sleep(0.1)
        await connection.write(OK)
        await connection.until_lost()

    async with raw_receiver(handler) as receiver:
        destination = receiver.destination(connection_max_age_s=0.05)
        for _ in range(2):
            assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
    assert len(receiver.connections) == 2


async def test_connections_opened_together_expire_at_different_times(sender: Sender) -> None:
    async with raw_receiver(Rounds(20)) as receiver:
        destination = receiver.destination(connection_max_age_s=1000)
        await asyncio.gather(*(sender.send(destination, HEADERS, b"{}") for _ in range(20)))
        [pool] = sender._transports.values()
        ends_s = sorted(connection.reusable_until_s for connection in pool._idle)
    now_s = asyncio.get_running_loop().time()
    assert ends_s[-1] <= now_s + 1000
    assert ends_s[-1] - ends_s[0] > 50


async def test_connection_closed_by_the_receiver_is_not_reused(sender: Sender) -> None:
    requests = 0

    async def handler(connection: Connection) -> None:
        nonlocal requests
        await connection.request()
        requests += 1
        await connection.write(OK)
        connection.writer.write_eof()
        await connection.until_lost()

    async with raw_receiver(handler) as receiver:
        for number in range(10):
            assert isinstance(await send(sender, receiver), Response)
            await asyncio.wait_for(receiver.connections[number].lost.wait(), CLOSE_S)
    assert requests == len(receiver.connections) == 10


@pytest.mark.parametrize(
    "unsolicited", [b"\r\n", b"x", OK, b"HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n"]
)
async def test_unsolicited_data_closes_an_idle_connection(sender: Sender, unsolicited: bytes) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(OK)
        await idle.wait()
        await connection.write(unsolicited)
        await connection.until_lost()

    idle = asyncio.Event()
    async with raw_receiver(handler) as receiver:
        assert isinstance(await send(sender, receiver), Response)
        idle.set()
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)
        result = await send(sender, receiver)
    assert isinstance(result, Response)
    assert (result.status, len(receiver.connections)) == (200, 2)


async def test_connections_are_shared_across_paths_but_not_across_hosts(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as receiver:
        for url in ("127.0.0.1:{}/a", "127.0.0.1:{}/b?c", "localhost:{}/a"):
            destination = receiver.destination(url="http://" + url.format(receiver.port))
            assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
    assert len(receiver.connections) == 2
