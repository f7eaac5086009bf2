"""However a connection ends, its memory is freed without the garbage collector, and nothing is logged."""

import asyncio
import contextlib
import gc
import ssl
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from relay.http.connections import connection as connection_module
from relay.http.connections.response_parser import ResponseReader
from relay.http.sender import Sender
from relay.http.tls.protocol import TlsProtocol
from relay.model.destination import Tls
from tests.support.certificate_authority import CertificateAuthority
from tests.support.handshakes import respond_and_close
from tests.support.receiver import HEADERS, Connection, Handler, keep_responding, raw_receiver
from tests.support.waiting import eventually
from tests.unit.http.tls import mtls_context


def remaining() -> list[str]:
    """Returns the types of the connection objects in memory, including garbage."""
    kinds = {TlsProtocol, connection_module.Connection, ResponseReader}
    return [type(each).__name__ for each in gc.get_objects() if type(each) in kinds]


@contextlib.contextmanager
def no_collection() -> Iterator[None]:
    """Disables the garbage collector, and hides the objects of earlier tests from `remaining`."""
    gc.collect()
    gc.freeze()
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


async def reset(connection: Connection) -> None:
    await connection.request()
    connection.reset()


async def reset_handshake(connection: Connection) -> None:
    await connection.reader.read(1)
    connection.reset()


async def garble(connection: Connection) -> None:
    await connection.reader.read(1)
    await connection.write(b"neither TLS nor HTTP\r\n\r\n")


async def hang(connection: Connection) -> None:
    await connection.until_lost()


ENDINGS: dict[str, tuple[Handler, str | None]] = {
    "closed by the relay": (keep_responding, "localhost"),
    "closed by the receiver": (respond_and_close, "localhost"),
    "reset": (reset, "localhost"),
    "malformed response": (garble, "localhost"),
    "timeout": (hang, "localhost"),
    "client certificate missing": (keep_responding, "localhost"),
    "untrusted certificate": (keep_responding, "other.test"),
    "handshake reset": (reset_handshake, None),
    "handshake malformed": (garble, None),
    "handshake timeout": (hang, None),
}


@pytest.mark.parametrize("ending", ENDINGS)
async def test_ended_connection_is_freed_without_the_garbage_collector(ending: str, tmp_path: Path) -> None:
    (handler, name), authority = ENDINGS[ending], CertificateAuthority(tmp_path)
    server = authority.server(name) if name else None
    if ending == "client certificate missing":
        server = mtls_context(authority, ssl.TLSVersion.TLSv1_3)
    async with raw_receiver(handler, tls=server) as receiver, Sender() as sender:
        url, deadline_s = f"https://localhost:{receiver.port}/", 0.2 if handler is hang else 60.0
        destination = receiver.destination(url=url, tls=Tls(ca_file=authority.file), deadline_s=deadline_s)
        with no_collection():
            await sender.send(destination, HEADERS, b"{}")
            # The receiver's close_notify arrives after the relay's, and before the socket is closed.
            for idle in sender.pool.idle:
                receiver.connections[0].writer.close()
                idle.close()
            idle = None
            with contextlib.suppress(AssertionError, TimeoutError):
                await eventually(lambda: not remaining(), within_s=5)
            assert remaining() == []


async def test_request_canceled_at_any_step_of_connecting_logs_nothing(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    tls = Tls(ca_file=CertificateAuthority(tmp_path).file)

    async def receive_hello(connection: Connection) -> None:
        if await connection.reader.read(1):
            started.add(connection.number)
        await connection.until_lost()

    started: set[int] = set()
    async with raw_receiver(receive_hello) as receiver, Sender() as sender:
        destination = receiver.destination(url=f"https://127.0.0.1:{receiver.port}/", tls=tls)
        for iterations in count():
            task = asyncio.create_task(sender.send(destination, HEADERS, b"{}"))
            for _ in range(iterations):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            if len(started) >= 10:
                break
        await eventually(lambda: all(each.lost.is_set() for each in receiver.connections))
    gc.collect()  # asyncio logs an exception that nobody retrieved when its future is freed
    assert caplog.messages == []
