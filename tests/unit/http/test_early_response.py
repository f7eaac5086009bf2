"""Responses that arrive before the receiver has read the request."""

import asyncio
import concurrent.futures
import contextlib
import os
import socket
import struct
import threading
import time

import pytest

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, Response
from relay.model.destination import Destination, Tls
from tests.support.certificate_authority import CertificateAuthority
from tests.support.receiver import HEADERS, OK, Connection, raw_receiver, threaded_server

TIMES = 50  # the race would lose about half of the responses, and nearly all of them with TLS
LONG = bytes(2**20)


@pytest.fixture
def authority(tmp_path_factory: pytest.TempPathFactory) -> CertificateAuthority:
    return CertificateAuthority(tmp_path_factory.mktemp("authority"))


def head(connection: socket.socket) -> None:
    """Reads the headers, and the part of the body that arrives with them."""
    read = b""
    while b"\r\n\r\n" not in read:
        read += connection.recv(4096)


def refuse(connection: socket.socket) -> None:
    head(connection)
    connection.sendall(b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\n\r\n")


@pytest.mark.parametrize("secured", [False, True], ids=["plain", "tls"])
async def test_early_response_followed_by_a_connection_reset_is_returned(
    sender: Sender, authority: CertificateAuthority, *, secured: bool
) -> None:
    with threaded_server(refuse, authority.server("localhost") if secured else None) as port:
        url = f"http{'s' if secured else ''}://localhost:{port}/"
        destination = Destination("early", url, tls=Tls(ca_file=authority.file) if secured else Tls())
        results = [await sender.send(destination, HEADERS, LONG) for _ in range(TIMES)]
    assert [result for result in results if not (isinstance(result, Response) and result.status == 413)] == []


@pytest.mark.parametrize("secured", [False, True], ids=["plain", "tls"])
async def test_data_received_before_a_request_is_not_treated_as_its_response(
    sender: Sender, authority: CertificateAuthority, *, secured: bool
) -> None:
    """Blocks the event loop until the unsolicited 408 arrives, so the sender starts a request before reading it."""
    responded, second = threading.Event(), threading.Event()

    def respond_twice(connection: socket.socket) -> None:
        head(connection)
        connection.sendall(OK)
        if not second.is_set():
            responded.wait(60)
            connection.sendall(b"HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n")
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            connection.close()
            second.set()

    with threaded_server(respond_twice, authority.server("localhost") if secured else None) as port:
        url = f"http{'s' if secured else ''}://localhost:{port}/"
        destination = Destination("idle", url, tls=Tls(ca_file=authority.file) if secured else Tls())
        assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
        responded.set()
        assert second.wait(60)
        result = await sender.send(destination, HEADERS, b"{}")
    assert isinstance(result, Response)
    assert result.status == 200


@pytest.mark.parametrize("secured", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize(
    "response",
    [OK, b"HTTP/1.1 202 Accepted\r\nConnection: close\r\nContent-Length: 100000\r\n\r\n" + bytes(100_000)],
    ids=["empty", "long"],
)
async def test_receiver_that_acknowledges_before_reading_gets_the_whole_body(
    sender: Sender, authority: CertificateAuthority, response: bytes, *, secured: bool
) -> None:
    async def acknowledge_first(connection: Connection) -> None:
        await connection.head()
        await connection.write(response)
        received.set_result(await asyncio.gather(connection.reader.readexactly(len(body)), return_exceptions=True))

    body, received = os.urandom(2**20), asyncio.get_running_loop().create_future()
    tls = authority.server("localhost") if secured else None
    async with raw_receiver(acknowledge_first, tls=tls, buffer_bytes=16_384) as receiver:
        url = f"http{'s' if secured else ''}://localhost:{receiver.port}/"
        result = await sender.send(receiver.destination(url=url, tls=Tls(ca_file=authority.file)), HEADERS, body)
        is_intact = await received == [body]
    assert isinstance(result, Response)
    assert is_intact


@pytest.mark.parametrize("response", [OK, b"HTTP/1.0 200 OK\r\n\r\nthanks"], ids=["with a length", "until EOF"])
async def test_receiver_that_acknowledges_and_half_closes_gets_the_whole_body(sender: Sender, response: bytes) -> None:
    async def acknowledge_first(connection: Connection) -> None:
        await connection.head()
        await connection.write(response)
        connection.writer.write_eof()
        await connection.until_lost()

    async with raw_receiver(acknowledge_first, buffer_bytes=16_384) as receiver:
        result = await sender.send(receiver.destination(), HEADERS, LONG)
        await asyncio.wait_for(receiver.connections[0].lost.wait(), 30)
    assert isinstance(result, Response)
    assert receiver.connections[0].read == len(LONG)


async def test_tls_receiver_that_acknowledges_and_half_closes_gets_the_whole_body(
    sender: Sender, authority: CertificateAuthority
) -> None:
    received = concurrent.futures.Future()

    def acknowledge_first(connection: socket.socket) -> None:
        with connection.makefile("rb") as request:
            while request.readline() != b"\r\n":
                pass
            connection.sendall(OK)
            socket.socket.shutdown(connection, socket.SHUT_WR)  # SSLSocket's own method would also end TLS
            time.sleep(0.1)  # a slow reader, so that the upload is still in progress at EOF
            received.set_result(len(request.read(len(LONG))))

    with threaded_server(acknowledge_first, authority.server("localhost")) as port:
        destination = Destination("early", f"https://localhost:{port}/", tls=Tls(ca_file=authority.file))
        assert isinstance(await sender.send(destination, HEADERS, LONG), Response)
        assert await asyncio.wait_for(asyncio.wrap_future(received), 20) == len(LONG)


async def test_early_success_counts_if_the_receiver_closes_without_reading(sender: Sender) -> None:
    def accept_unread(connection: socket.socket) -> None:
        head(connection)
        connection.sendall(OK)

    with threaded_server(accept_unread) as port:
        result = await sender.send(Destination("early", f"http://localhost:{port}/"), HEADERS, LONG)
    assert isinstance(result, Response)
    assert result.status == 200


async def test_early_success_does_not_count_if_the_upload_times_out(sender: Sender, start_clock) -> None:
    async def acknowledge_and_stall(connection: Connection) -> None:
        await connection.head()
        await connection.write(OK)
        start_clock()
        await ended.wait()

    ended = asyncio.Event()
    async with raw_receiver(acknowledge_and_stall, buffer_bytes=4096) as receiver:
        result = await sender.send(receiver.destination(deadline_s=0.2), HEADERS, LONG)
        ended.set()
    detail = "timed out after 0.2 s while sending the request, which the receiver acknowledged but did not read"
    assert result == RequestError(ErrorClass.DEADLINE, detail)


async def test_endless_early_success_fails_without_being_read_until_the_deadline(sender: Sender) -> None:
    async def stream(connection: Connection) -> None:
        await connection.head()
        await connection.write(b"HTTP/1.1 200 OK\r\n\r\n")
        for _ in range(1000):
            await connection.write(bytes(65_536))

    async with raw_receiver(stream, buffer_bytes=4096) as receiver:
        result = await sender.send(receiver.destination(), HEADERS, LONG)
        await asyncio.wait_for(receiver.connections[0].lost.wait(), 30)
    assert result == RequestError(ErrorClass.PROTOCOL, "the receiver kept responding instead of reading the request")


@pytest.mark.parametrize("secured", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("size", [50_000, 2**20], ids=["one write", "several writes"])
async def test_receiver_that_echoes_while_it_reads_gets_the_whole_body(
    sender: Sender, authority: CertificateAuthority, size: int, *, secured: bool
) -> None:
    received = concurrent.futures.Future()

    def echo(connection: socket.socket) -> None:
        read = 0
        with connection.makefile("rb") as request, contextlib.suppress(OSError):
            while request.readline() != b"\r\n":
                pass
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % size)
            while read < size and (chunk := request.read(min(8192, size - read))):
                read += len(chunk)
                connection.sendall(chunk)
                time.sleep(0.002)  # a slow reader, so that the request waits in the kernel's buffers
        received.set_result(read)

    with threaded_server(echo, authority.server("localhost") if secured else None) as port:
        url = f"http{'s' if secured else ''}://localhost:{port}/"
        result = await sender.send(Destination("echo", url, tls=Tls(ca_file=authority.file)), HEADERS, bytes(size))
        assert await asyncio.wait_for(asyncio.wrap_future(received), 20) == size
    assert (result.status, len(result.body)) == (200, 4096)


async def test_long_success_that_never_ends_counts_at_the_deadline(sender: Sender, start_clock) -> None:
    async def respond_and_stall(connection: Connection) -> None:
        await connection.head()
        await connection.write(b"HTTP/1.1 200 OK\r\n\r\n" + bytes(5000))
        start_clock()
        await connection.until_lost()

    async with raw_receiver(respond_and_stall) as receiver:
        result = await sender.send(receiver.destination(deadline_s=1), HEADERS, bytes(10_000))
    assert (result.status, len(result.body)) == (200, 4096)
