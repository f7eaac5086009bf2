"""A response is used even if the receiver sends it before reading the request and then resets the connection."""

import socket
import struct
import threading

import pytest

from relay.http.sender import Sender
from relay.model.delivery import Response
from relay.model.destination import Destination, Tls
from tests.support.certificate_authority import CertificateAuthority
from tests.support.receiver import HEADERS, OK, threaded_server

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
