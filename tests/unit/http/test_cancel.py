"""Canceling a request closes its connection in every phase, and does not affect other requests."""

import asyncio
import socket
import ssl
import stat
import threading
from collections.abc import Awaitable
from pathlib import Path

import pytest

from relay.http.sender import Sender
from relay.model.delivery import Response
from relay.model.destination import Tls
from tests.support import macos
from tests.support.certificate_authority import CertificateAuthority
from tests.support.receiver import HEADERS, OK, OVERSIZED_BYTES, Connection, keep_responding, raw_receiver
from tests.support.waiting import eventually
from tests.unit.http.closing import CLOSE_S


def sockets() -> int:
    """Returns the number of open sockets in this process."""
    return sum(stat.S_ISSOCK(path.stat().st_mode) for path in list(Path("/proc/self/fd").iterdir()) if path.exists())


async def cancelled(send: Awaitable[object], reached: asyncio.Event) -> None:
    """Starts a request, and cancels it as soon as `reached` is set."""
    task = asyncio.ensure_future(send)
    await asyncio.wait_for(reached.wait(), 25)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


@pytest.mark.parametrize(
    "written",
    [b"", b"HTTP/1.1 200 OK\r\nX", b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nx"],
    ids=["", "head", "body"],
)
@pytest.mark.parametrize("kept", [False, True])
async def test_cancel_while_waiting_for_the_response_closes_the_connection(
    sender: Sender, written: bytes, *, kept: bool
) -> None:
    async def handler(connection: Connection) -> None:
        if connection.number == 1:
            if kept:
                await connection.request()
                await connection.write(OK)
            await connection.request()
            await connection.write(written)
            reached.set()
            await connection.until_lost()
        else:
            await keep_responding(connection)

    reached = asyncio.Event()
    async with raw_receiver(handler) as receiver:
        if kept:
            assert isinstance(await sender.send(receiver.destination(), HEADERS, b"{}"), Response)
        await cancelled(sender.send(receiver.destination(), HEADERS, b"{}"), reached)
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)
        assert isinstance(await sender.send(receiver.destination(), HEADERS, b"{}"), Response)
    assert len(receiver.connections) == 2


async def test_cancel_during_a_blocked_upload_closes_the_connection(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.head()
        reached.set()
        await released.wait()
        await connection.until_lost()

    reached, released = asyncio.Event(), asyncio.Event()
    async with raw_receiver(handler, buffer_bytes=4096) as receiver:
        await cancelled(sender.send(receiver.destination(), HEADERS, bytes(OVERSIZED_BYTES)), reached)
        released.set()
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)
    assert receiver.connections[0].read < OVERSIZED_BYTES, "the rest was sent although nobody reads it"


async def test_cancel_resets_the_connection_to_discard_buffered_request_data(sender: Sender) -> None:
    """Without the reset, a canceled request could reach the receiver after its retry."""

    async def handler(connection: Connection) -> None:
        await connection.head()
        reached.set()
        await released.wait()
        try:
            await connection.reader.read()
        except ConnectionResetError:
            reset.set()

    reached, released, reset = asyncio.Event(), asyncio.Event(), asyncio.Event()
    async with raw_receiver(handler, buffer_bytes=4096) as receiver:
        await cancelled(sender.send(receiver.destination(), HEADERS, bytes(OVERSIZED_BYTES)), reached)
        released.set()
        await asyncio.wait_for(reset.wait(), CLOSE_S)


async def test_cancel_during_a_shared_dns_lookup_does_not_affect_other_requests(
    sender: Sender, monkeypatch: pytest.MonkeyPatch
) -> None:
    original, release, reached = socket.getaddrinfo, threading.Event(), asyncio.Event()
    loop = asyncio.get_running_loop()

    def resolve(host: object, *arguments: object, **options: object) -> object:
        if host == b"slow.test":
            loop.call_soon_threadsafe(reached.set)
            release.wait(60)
            host = b"127.0.0.1"
        return original(host, *arguments, **options)  # type: ignore[arg-type]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    async with raw_receiver(keep_responding) as receiver:
        destination = receiver.destination(url=f"http://slow.test:{receiver.port}/")
        await cancelled(sender.send(destination, HEADERS, b"{}"), reached)
        other = asyncio.create_task(sender.send(destination, HEADERS, b"{}"))
        release.set()
        assert isinstance(await other, Response), "the shared look-up was cancelled with the first request"
    assert len(receiver.connections) == 1


@pytest.mark.linux
async def test_cancel_while_connecting_closes_the_socket(sender: Sender) -> None:
    before = sockets()
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.socket() as only_client:
        only_client.connect(full.getsockname())
        async with raw_receiver(keep_responding) as receiver:
            destination = receiver.destination(url=f"http://127.0.0.1:{full.getsockname()[1]}/")
            task = asyncio.create_task(sender.send(destination, HEADERS, b"{}"))
            await eventually(lambda: sockets() > before + 3, within_s=25, every_s=0)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
    await eventually(lambda: sockets() <= before, within_s=25, every_s=0)


async def test_cancel_during_the_tls_handshake_closes_the_connection(sender: Sender, tmp_path: Path) -> None:
    async def handler(connection: Connection) -> None:
        await connection.reader.read(1)
        reached.set()
        await connection.until_lost()

    reached = asyncio.Event()
    authority = CertificateAuthority(tmp_path)
    async with raw_receiver(handler) as receiver:
        destination = receiver.destination(url=f"https://localhost:{receiver.port}/", tls=Tls(ca_file=authority.file))
        await cancelled(sender.send(destination, HEADERS, b"{}"), reached)
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)


@pytest.mark.parametrize("tunnel_opens", [False, True], ids=["CONNECT", "TLS"])
async def test_cancel_while_opening_a_proxy_tunnel_closes_the_connection(sender: Sender, *, tunnel_opens: bool) -> None:
    async def handler(connection: Connection) -> None:
        await connection.head()
        if tunnel_opens:
            await connection.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await connection.reader.read(1)
        reached.set()
        await connection.until_lost()

    reached = asyncio.Event()
    async with raw_receiver(handler) as proxy:
        destination = proxy.destination(url="https://receiver.invalid/", proxy=f"http://127.0.0.1:{proxy.port}")
        await cancelled(sender.send(destination, HEADERS, b"{}"), reached)
        await asyncio.wait_for(proxy.connections[0].lost.wait(), CLOSE_S)


async def test_cancel_around_the_arrival_of_the_response_does_not_affect_other_requests(sender: Sender) -> None:
    """The order in which the event loop runs the tasks must not matter."""
    async with raw_receiver(keep_responding) as receiver:
        for _ in range(20):
            task = asyncio.create_task(sender.send(receiver.destination(), HEADERS, b"{}"))
            others = [asyncio.create_task(sender.send(receiver.destination(), HEADERS, b"{}")) for _ in range(3)]
            await asyncio.wait(others, return_when=asyncio.FIRST_COMPLETED)
            task.cancel()
            results = await asyncio.gather(task, *others, return_exceptions=True)
            assert all(isinstance(result, Response) for result in results[1:])


async def test_cancel_on_a_reused_tls_connection_closes_the_connection(sender: Sender, tmp_path: Path) -> None:
    async def handler(connection: Connection) -> None:
        if connection.number == 1:
            await connection.request()
            await connection.write(OK)
            await connection.request()
            reached.set()
            await connection.until_lost()
        else:
            await keep_responding(connection)

    reached = asyncio.Event()
    authority = CertificateAuthority(tmp_path)
    server: ssl.SSLContext = authority.server("localhost")
    async with raw_receiver(handler, tls=server) as receiver:
        destination = receiver.destination(url=f"https://localhost:{receiver.port}/", tls=Tls(ca_file=authority.file))
        assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
        await cancelled(sender.send(destination, HEADERS, b"{}"), reached)
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)
        assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
    assert len(receiver.connections) == 2


@pytest.mark.linux
async def test_cancel_just_after_a_connection_reset_raises_cancelled_error_on_macos(
    sender: Sender, monkeypatch: pytest.MonkeyPatch
) -> None:
    macos.simulate(monkeypatch)

    async def reset_and_cancel(connection: Connection) -> None:
        await connection.head()
        # The kernel receives the reset before the sender's task resumes, but the event loop notices it only later.
        connection.reset()
        task.cancel()

    async with raw_receiver(reset_and_cancel) as receiver:
        task = asyncio.create_task(sender.send(receiver.destination(), HEADERS, b"{}"))
        with pytest.raises(asyncio.CancelledError):
            await task
