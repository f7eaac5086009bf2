"""The chaos responder distinguishes overlapping requests from abandoned ones, even if it reads both late."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack

import pytest
import trustme

from tests.stress.chaos.incidents import INCIDENTS
from tests.stress.chaos.responder import Responder
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

pytestmark = pytest.mark.linux

Connect = Callable[[], Awaitable[socket.socket]]


@pytest.fixture
def hanging() -> Responder:
    responder = Responder(seed=1, hang_s=3_600)
    responder.broken["hanging"] = INCIDENTS["hanging"], None
    return responder


@pytest.fixture
async def connect(hanging: Responder) -> AsyncIterator[Connect]:
    """Yields a function that opens a blocking TLS socket to the receiver.

    Blocking sockets stall the receiver while the test uses them, and TLS is the slowest case for detecting a close.
    """
    authority, server, client = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
    authority.issue_cert("127.0.0.1").configure_cert(server)
    authority.configure_trust(client)

    def connected() -> socket.socket:
        plain = socket.create_connection(("127.0.0.1", receiver.port))
        return sockets.enter_context(client.wrap_socket(plain, server_hostname="127.0.0.1"))

    async with Receiver(hanging, tls=server, cancels=True) as receiver:
        with ExitStack() as sockets:
            yield lambda: asyncio.to_thread(connected)


def request(job: int) -> bytes:
    return (
        f"POST /hanging HTTP/1.1\r\nHost: receiver\r\nRelay-Sequence: {job}\r\nRelay-Attempt: 1\r\n"
        f"Relay-Entity-Key: order\r\nIdempotency-Key: {job}\r\nX-Replica: one\r\nContent-Length: 0\r\n\r\n"
    ).encode()


@pytest.mark.parametrize("gives_up", [True, False], ids=["given up", "still awaited"])
async def test_request_counts_as_open_until_the_sender_closes_the_connection(
    hanging: Responder, connect: Connect, *, gives_up: bool
) -> None:
    first, second = await connect(), await connect()
    first.sendall(request(1))
    [earlier] = await eventually(lambda: hanging.arrivals)
    if gives_up:
        first.close()
    second.sendall(request(2))
    [later] = await eventually(lambda: hanging.arrivals[1:])
    assert earlier.was_open_at(later.began_s) is not gives_up
