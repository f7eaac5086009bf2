"""Every network or receiver failure is returned within the deadline, as a `RequestError` of the right class."""

import asyncio
import socket
import tracemalloc

import pytest

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError
from tests.support.ports import free_port
from tests.support.receiver import HEADERS, OVERSIZED_BYTES, Connection, Handler, Receiver, raw_receiver, respond_with
from tests.unit.http.closing import CLOSE_S


async def request_error(sender: Sender, handler: Handler, body: bytes = b"{}", **settings: object) -> RequestError:
    async with raw_receiver(handler, buffer_bytes=4096) as receiver:
        result = await sender.send(receiver.destination(**settings), HEADERS, body)
        if receiver.connections:
            receiver.connections[0].writer.transport.abort()
    assert isinstance(result, RequestError), result
    return result


async def never_respond(connection: Connection) -> None:
    await connection.request()
    await connection.until_lost()


async def drip_head(connection: Connection) -> None:
    await connection.write(b"HTTP/1.1 200 OK\r\nX: ")
    while True:
        await connection.write(b"x")
        await asyncio.sleep(0.01)


@pytest.mark.parametrize("respond", [Connection.until_lost, drip_head])
async def test_deadline_applies_until_the_response_headers_are_complete(
    sender: Sender, start_clock, respond: Handler
) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        start_clock()
        await respond(connection)

    result = await request_error(sender, handler, deadline_s=0.2)
    assert result == RequestError(ErrorClass.DEADLINE, "timed out after 0.2 s while waiting for the response")


async def test_deadline_closes_the_connection_if_the_receiver_stops_reading(sender: Sender, start_clock) -> None:
    async def handler(connection: Connection) -> None:
        await connection.head()
        start_clock()
        await timed_out.wait()
        await connection.until_lost()

    timed_out = asyncio.Event()
    async with raw_receiver(handler, buffer_bytes=4096) as receiver:
        result = await sender.send(receiver.destination(deadline_s=0.2), HEADERS, bytes(OVERSIZED_BYTES))
        timed_out.set()
        assert isinstance(result, RequestError)
        assert result.error_class is ErrorClass.DEADLINE
        assert result.detail.endswith("while sending the request")
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)
    assert receiver.connections[0].read < OVERSIZED_BYTES, "the connection was kept open until it was read"


async def test_large_request_body_is_not_copied_in_memory(sender: Sender, start_clock) -> None:
    async def handler(connection: Connection) -> None:
        await connection.head()
        start_clock()
        await timed_out.wait()
        await connection.until_lost()

    timed_out, body = asyncio.Event(), bytes(OVERSIZED_BYTES)
    async with raw_receiver(handler, buffer_bytes=4096) as receiver:
        tracemalloc.start()
        result = await sender.send(receiver.destination(deadline_s=0.5), HEADERS, body)
        _, most_bytes = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        timed_out.set()
    assert isinstance(result, RequestError)
    assert most_bytes < OVERSIZED_BYTES / 8


async def test_half_close_by_the_receiver_during_the_upload_is_a_write_error(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.head()
        connection.writer.write_eof()
        await timed_out.wait()
        await connection.until_lost()

    timed_out = asyncio.Event()
    async with raw_receiver(handler, buffer_bytes=4096) as receiver:
        result = await sender.send(receiver.destination(deadline_s=60.0), HEADERS, bytes(OVERSIZED_BYTES))
        timed_out.set()
    assert result == RequestError(ErrorClass.WRITE, "connection lost while sending the request: closed by the receiver")


async def test_connection_closed_before_the_response_is_a_read_error(sender: Sender) -> None:
    assert await request_error(sender, respond_with()) == RequestError(
        ErrorClass.READ, "connection lost while waiting for the response: closed by the receiver"
    )


@pytest.mark.parametrize("sent", [b"", b"HTTP/1.1 200 OK\r\nContent-"])
async def test_reset_before_the_end_of_the_response_headers_is_a_read_error(sender: Sender, sent: bytes) -> None:
    async def handler(connection: Connection) -> None:
        await connection.request()
        await connection.write(sent)
        await asyncio.sleep(0.01)  # otherwise the reset arrives before the data
        connection.reset()

    assert await request_error(sender, handler) == RequestError(
        ErrorClass.READ, "connection lost while waiting for the response: Connection reset by peer"
    )


async def test_reset_during_the_upload_is_a_write_error(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.head()
        connection.reset()

    result = await request_error(sender, handler, bytes(OVERSIZED_BYTES))
    assert result.error_class is ErrorClass.WRITE


@pytest.mark.parametrize(
    "segment",
    [
        b"HTTP/1.1 099 X\r\nContent-Length: 0\r\n\r\n",
        b"RTSP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/2.0 200 OK\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 100 X\r\n\r\n" * 100,
        b"\x00\x16\x03\x01 what is this\r\n\r\n",
        b"SSH-2.0-OpenSSH_9.2p1\r\n",
        b"HTTP/1.1 200 OK\r\nX: " + b"a" * 2**20 + b"\r\n\r\n",
        b"HTTP/1.1 200 OK\r\n" + b"X: a\r\n" * 10_000 + b"\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
        b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
        b"HTTP/1.1 abc OK\r\n\r\n",
    ],
    ids=[
        "099",
        "rtsp",
        "http/2",
        "interim",
        "bytes",
        "ssh",
        "long header",
        "many headers",
        "two lengths",
        "negative length",
        "status",
    ],
)
async def test_invalid_http_response_is_a_protocol_error(sender: Sender, segment: bytes) -> None:
    result = await request_error(sender, respond_with(segment))
    assert result.error_class is ErrorClass.PROTOCOL
    assert len(result.detail) < 250
    assert result.detail.isprintable()


async def test_closed_port_is_a_connect_error(sender: Sender) -> None:
    receiver = Receiver(port=free_port())
    assert await sender.send(receiver.destination(), HEADERS, b"{}") == RequestError(
        ErrorClass.CONNECT, f"cannot connect to 127.0.0.1:{receiver.port}: Connection refused"
    )


@pytest.mark.linux  # on other systems, a backlog of 0 does not make a listener ignore connections
async def test_connect_timeout_is_a_connect_error(sender: Sender) -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.socket() as only_client:
        only_client.connect(full.getsockname())
        async with raw_receiver(respond_with()) as receiver:
            destination = receiver.destination(
                url=f"http://127.0.0.1:{full.getsockname()[1]}/", connect_timeout_s=0.2, deadline_s=30.0
            )
        result = await sender.send(destination, HEADERS, b"{}")
    assert isinstance(result, RequestError)
    assert (result.error_class, result.detail) == (
        ErrorClass.CONNECT,
        "timed out after 0.2 s while connecting (DNS, TCP, TLS)",
    )


@pytest.mark.parametrize("host", ["no-such-host.invalid", f"{'a' * 64}.example"])
async def test_unresolvable_host_is_a_dns_error(sender: Sender, host: str) -> None:
    async with raw_receiver(respond_with()) as receiver:
        result = await sender.send(receiver.destination(url=f"http://{host}/secret"), HEADERS, b"{}")
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.DNS
    assert result.detail.startswith(f"{host} does not resolve: ")


async def reset_at_once(connection: Connection) -> None:
    connection.reset()


@pytest.mark.parametrize("handler", [respond_with(), respond_with(b"nonsense\r\n\r\n"), reset_at_once, never_respond])
async def test_error_detail_never_includes_the_urls_password_path_or_query(
    sender: Sender, start_clock, handler: Handler
) -> None:
    async def accept(connection: Connection) -> None:
        start_clock()
        await handler(connection)

    async with raw_receiver(accept) as receiver:
        url = f"http://user:pass@127.0.0.1:{receiver.port}/services/T0/token?key=token"
        result = await sender.send(receiver.destination(url=url, deadline_s=1.0), HEADERS, bytes(2**20))
        receiver.connections[0].writer.transport.abort()
    assert isinstance(result, RequestError)
    assert "pass" not in result.detail
    assert "token" not in result.detail
