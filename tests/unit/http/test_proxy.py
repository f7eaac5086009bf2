"""A proxy is used only if a destination has one, and only the proxy receives its password."""

import base64
import ssl
from pathlib import Path

import pytest
import trustme

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, Response
from relay.model.destination import Tls
from tests.support.receiver import HEADERS, OK, Connection, keep_responding, raw_receiver, respond_with

CREDENTIALS = base64.b64encode(b"user:hunter2")


async def test_proxy_receives_the_absolute_url_and_the_proxy_credentials(sender: Sender) -> None:
    heads: list[bytes] = []

    async def handler(connection: Connection) -> None:
        for _ in range(2):
            heads.append((await connection.request())[0])
            await connection.write(OK)

    async with raw_receiver(handler) as proxy:
        destination = proxy.destination(
            url="http://empfänger.invalid/hook", proxy=f"http://user:hunter2@127.0.0.1:{proxy.port}"
        )
        for _ in range(2):
            assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
    assert len(proxy.connections) == 1
    for head in heads:
        assert head.startswith(b"POST http://xn--empfnger-3za.invalid/hook HTTP/1.1\r\n")
        assert b"\r\nProxy-Authorization: Basic " + CREDENTIALS + b"\r\n" in head


async def test_https_request_through_a_proxy_uses_end_to_end_tls(sender: Sender, tmp_path: Path) -> None:
    ca = trustme.CA()
    ca.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    ca.issue_cert("receiver.invalid").configure_cert(server)

    async def tunnel(connection: Connection) -> None:
        assert (await connection.head()).startswith(b"CONNECT receiver.invalid:443 HTTP/1.1\r\n")
        await connection.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await connection.writer.start_tls(server)
        await keep_responding(connection)

    async with raw_receiver(tunnel) as proxy:
        destination = proxy.destination(
            url="https://receiver.invalid/hook",
            proxy=f"http://127.0.0.1:{proxy.port}",
            tls=Tls(ca_file=str(tmp_path / "ca.pem")),
        )
        for _ in range(2):
            result = await sender.send(destination, HEADERS, b"{}")
            assert isinstance(result, Response), result
    assert len(proxy.connections) == 1


async def test_tunnel_rejected_by_the_proxy_is_a_connect_error(sender: Sender) -> None:
    async def handler(connection: Connection) -> None:
        await connection.head()
        await connection.write(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n")

    async with raw_receiver(handler) as proxy:
        destination = proxy.destination(
            url="https://receiver.invalid/hook", proxy=f"http://user:hunter2@127.0.0.1:{proxy.port}"
        )
        result = await sender.send(destination, HEADERS, b"{}")
    assert result == RequestError(ErrorClass.CONNECT, "the proxy refused CONNECT with status 407")


async def test_unreachable_proxy_error_includes_the_address_but_not_the_password(sender: Sender) -> None:
    async with raw_receiver(respond_with()) as proxy:
        destination = proxy.destination(proxy=f"http://user:hunter2@127.0.0.1:{proxy.port}")
    assert await sender.send(destination, HEADERS, b"{}") == RequestError(
        ErrorClass.CONNECT, f"cannot connect to 127.0.0.1:{proxy.port}: Connection refused"
    )


async def test_egress_policy_applies_to_the_proxy(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as proxy:
        destination = proxy.destination(proxy=f"http://127.0.0.1:{proxy.port}", egress="public")
        result = await sender.send(destination, HEADERS, b"{}")
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.EGRESS
    assert proxy.connections == []


async def test_proxy_environment_variables_are_ignored(sender: Sender, monkeypatch: pytest.MonkeyPatch) -> None:
    async with raw_receiver(keep_responding) as proxy, raw_receiver(keep_responding) as receiver:
        for name in ("HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{proxy.port}")
        assert isinstance(await sender.send(receiver.destination(), HEADERS, b"{}"), Response)
    assert proxy.connections == []


async def test_https_proxy_tunnels_tls_inside_tls(sender: Sender, tmp_path: Path) -> None:
    ca = trustme.CA()
    ca.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    outer, inner = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    ca.issue_cert("localhost").configure_cert(outer)
    ca.issue_cert("receiver.invalid").configure_cert(inner)

    async def tunnel(connection: Connection) -> None:
        await connection.head()
        await connection.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await connection.writer.start_tls(inner)
        await keep_responding(connection)

    async with raw_receiver(tunnel, tls=outer) as proxy:
        destination = proxy.destination(
            url="https://receiver.invalid/hook",
            proxy=f"https://localhost:{proxy.port}",
            tls=Tls(ca_file=str(tmp_path / "ca.pem")),
        )
        for _ in range(2):
            result = await sender.send(destination, HEADERS, b"{}")
            assert isinstance(result, Response), result
    assert len(proxy.connections) == 1


async def test_proxy_credentials_are_not_sent_through_the_tunnel(sender: Sender, tmp_path: Path) -> None:
    ca = trustme.CA()
    ca.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    ca.issue_cert("receiver.invalid").configure_cert(server)
    heads: list[bytes] = []

    async def tunnel(connection: Connection) -> None:
        heads.append(await connection.head())
        await connection.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await connection.writer.start_tls(server)
        heads.append((await connection.request())[0])
        await connection.write(OK)

    async with raw_receiver(tunnel) as proxy:
        destination = proxy.destination(
            url="https://receiver.invalid/hook",
            proxy=f"http://user:hunter2@127.0.0.1:{proxy.port}",
            tls=Tls(ca_file=str(tmp_path / "ca.pem")),
        )
        assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
    to_proxy, to_receiver = heads
    assert b"\r\nProxy-Authorization: Basic " + CREDENTIALS + b"\r\n" in to_proxy
    assert b"Proxy-Authorization" not in to_receiver
    assert to_receiver.startswith(b"POST /hook HTTP/1.1\r\nHost: receiver.invalid\r\n")


@pytest.mark.parametrize("response", [b"", b"220 mail.example ESMTP\r\n\r\n", b"HTTP/1.1 " + b"x" * 20_000])
async def test_invalid_proxy_response_to_connect_is_a_connect_error(sender: Sender, response: bytes) -> None:
    async def handler(connection: Connection) -> None:
        await connection.head()
        await connection.write(response)

    async with raw_receiver(handler) as proxy:
        destination = proxy.destination(
            url="https://receiver.invalid/hook", proxy=f"http://user:hunter2@127.0.0.1:{proxy.port}"
        )
        result = await sender.send(destination, HEADERS, b"{}")
    assert result == RequestError(ErrorClass.CONNECT, "the proxy sent no HTTP response to CONNECT")


async def test_tls_error_inside_a_tunnel_reports_the_receivers_address(sender: Sender) -> None:
    async def tunnel(connection: Connection) -> None:
        await connection.head()
        await connection.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await connection.reader.read(1)
        await connection.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        await connection.until_lost()

    async with raw_receiver(tunnel) as proxy:
        destination = proxy.destination(url="https://receiver.invalid/hook", proxy=f"http://127.0.0.1:{proxy.port}")
        result = await sender.send(destination, HEADERS, b"{}")
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.TLS
    assert result.detail.startswith("TLS handshake with receiver.invalid:443 failed: ")
