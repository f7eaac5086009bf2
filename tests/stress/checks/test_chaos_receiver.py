"""The chaos run tells an overlap from a request that was given up, however late its receiver gets to read both."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack

import pytest
import trustme

from tests.stress.chaos.incidents import INCIDENTS
from tests.stress.chaos.receiver import Arrival, Receiver

pytestmark = pytest.mark.linux

Connect = Callable[[], Awaitable[socket.socket]]


class Hanging(Receiver):
    def __init__(self) -> None:
        super().__init__(seed=1, hang_s=3_600)
        self.broken["hanging"] = INCIDENTS["hanging"], None
        self.arrived = asyncio.Queue[Arrival]()

    def began(self, arrival: Arrival) -> None:
        self.arrived.put_nowait(arrival)


@pytest.fixture
def hanging() -> Hanging:
    return Hanging()


@pytest.fixture
async def connect(hanging: Hanging) -> AsyncIterator[Connect]:
    """The sockets block, so the receiver stands still while the test uses them. Over TLS it notices a close latest."""
    authority, server, client = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
    authority.issue_cert("127.0.0.1").configure_cert(server)
    authority.configure_trust(client)
    runner = await hanging.start(server)

    def connected() -> socket.socket:
        plain = socket.create_connection(("127.0.0.1", hanging.port))
        return sockets.enter_context(client.wrap_socket(plain, server_hostname="127.0.0.1"))

    with ExitStack() as sockets:
        yield lambda: asyncio.to_thread(connected)
    await runner.cleanup()


def request(job: int) -> bytes:
    return (
        f"POST /hanging HTTP/1.1\r\nHost: receiver\r\nRelay-Sequence: {job}\r\nRelay-Attempt: 1\r\n"
        f"Relay-Entity-Key: order\r\nIdempotency-Key: {job}\r\nX-Replica: one\r\nContent-Length: 0\r\n\r\n"
    ).encode()


@pytest.mark.parametrize("gives_up", [True, False], ids=["given up", "still awaited"])
async def test_a_request_is_open_when_the_next_one_begins_unless_its_sender_has_closed_the_connection(
    hanging: Hanging, connect: Connect, *, gives_up: bool
) -> None:
    first, second = await connect(), await connect()
    first.sendall(request(1))
    earlier = await hanging.arrived.get()
    if gives_up:
        first.close()
    second.sendall(request(2))
    later = await hanging.arrived.get()
    assert earlier.was_open_at(later.began_s) is not gives_up
