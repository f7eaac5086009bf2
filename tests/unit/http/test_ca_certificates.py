"""Which certificates in a CA file the relay and the producer library trust."""

import asyncio
import ssl
import subprocess
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trustme

from outbox_producer import Waker
from relay.http.sender import Sender
from relay.model.destination import Tls
from tests.support.receiver import HEADERS, Connection, raw_receiver

#: Returns whether a request reaches a TLS server when the client trusts the CA certificates in the given file.
Reaches = Callable[[ssl.SSLContext, Path], Awaitable[bool]]


@pytest.fixture(params=["relay", "producer"])
def reaches(request: pytest.FixtureRequest, sender: Sender, monkeypatch: pytest.MonkeyPatch) -> Reaches:
    async def reaches(server: ssl.SSLContext, file: Path) -> bool:
        arrived = asyncio.Event()

        async def handler(connection: Connection) -> None:
            await connection.head()
            arrived.set()
            await connection.write(b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n")

        async with raw_receiver(handler, tls=server) as receiver:
            url = f"https://localhost:{receiver.port}"
            if request.param == "relay":
                await sender.send(receiver.destination(url=url, tls=Tls(ca_file=str(file))), HEADERS, b"{}")
            else:
                monkeypatch.setenv("SSL_CERT_FILE", str(file))
                waker = Waker(url, "a-token-for-wake-requests", timeout_s=60)
                waker.wake()
                await asyncio.to_thread(waker.flush, 60)
        return arrived.is_set()

    return reaches


def server_of(authority: trustme.CA) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("localhost").configure_cert(context)
    return context


async def test_ca_certificate_without_a_key_usage_extension_is_trusted(reaches: Reaches, tmp_path: Path) -> None:
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca -keyout key -out ca.pem"
    )
    await asyncio.to_thread(subprocess.run, command.split(), cwd=tmp_path, check=True, capture_output=True)
    authority = trustme.CA.from_pem((tmp_path / "ca.pem").read_bytes(), (tmp_path / "key").read_bytes())
    assert await reaches(server_of(authority), tmp_path / "ca.pem")


async def test_intermediate_ca_is_trusted_without_its_root(reaches: Reaches, tmp_path: Path) -> None:
    intermediate = trustme.CA().create_child_ca()
    intermediate.cert_pem.write_to_path(tmp_path / "ca.pem")
    assert await reaches(server_of(intermediate), tmp_path / "ca.pem")


async def test_sibling_of_the_trusted_intermediate_ca_is_not_trusted(reaches: Reaches, tmp_path: Path) -> None:
    root = trustme.CA()
    root.create_child_ca().cert_pem.write_to_path(tmp_path / "ca.pem")
    assert not await reaches(server_of(root.create_child_ca()), tmp_path / "ca.pem")
