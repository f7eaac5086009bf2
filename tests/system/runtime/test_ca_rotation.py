"""A running replica applies rotated CA certificates from every source, or asks for a restart."""

import asyncio
import contextlib
import signal
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trustme

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, Response
from relay.model.destination import OAuth2
from relay.model.multidb import WakeAddress
from relay.multidb.wake_client import WakeClient
from tests.support.endpoints.installation import enable
from tests.support.handshakes import respond_and_close
from tests.support.installation import Installation, Replica
from tests.support.ports import free_port
from tests.support.queries import Connection, until
from tests.support.receiver import HEADERS, Receiver, keep_responding, raw_receiver, status

INSERT = "INSERT INTO outbox.job (topic, tenant, payload) VALUES ('order.paid', 'acme', '{}')"
BOTH_DONE = "SELECT count(*) = 2 FROM outbox.job WHERE status = 'done'"
BOTH_UNTRUSTED = "SELECT count(DISTINCT job_id) = 2 FROM outbox.attempt WHERE error_class = 'tls'"
ENDPOINTS = "endpoints.tls.ca_file"
# NEW signs the receivers' certificates. Both CAs have the same subject, whose hash names a file in SSL_CERT_DIR.
OLD, NEW = (trustme.CA(organization_name="relay tests", organization_unit_name="rotated") for _ in range(2))
HASHED_NAME = "2674cbde.0"


def server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    NEW.issue_cert("127.0.0.1").configure_cert(context)
    return context


def url_of(receiver: Receiver) -> str:
    return f"https://127.0.0.1:{receiver.port}/"


@pytest.fixture
async def secure() -> AsyncIterator[Receiver]:
    async with raw_receiver(keep_responding, tls=server_context()) as receiver:
        yield receiver


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """The CA file, which contains OLD at first."""
    (tmp_path / "cas").mkdir()
    OLD.cert_pem.write_to_path(str(file := tmp_path / "cas" / HASHED_NAME))
    return file


async def start(installation: Installation, connection: Connection, url: str, source: str, file: Path) -> Replica:
    """Starts a replica with a destination and an endpoint, which both get their CA from `file`."""
    settings: dict[str, object] = {"retry": {"base_s": 0.05, "cap_s": 0.2, "max_attempts": 1_000}}
    if source == ENDPOINTS:
        settings["tls"] = {"ca_file": str(file)}
    else:
        installation.environment[source] = str(file.parent if source == "SSL_CERT_DIR" else file)
    await enable(installation, settings, {"shop": {"url": url, "topics": ["order.*"], **settings}})
    await connection.execute("SELECT outbox.add_endpoint('acme', %s)", (url,))
    return await installation.start()


@pytest.mark.slow
@pytest.mark.parametrize(("source", "sighup"), [(ENDPOINTS, True), ("SSL_CERT_FILE", False), ("SSL_CERT_DIR", True)])
async def test_rotated_ca_reaches_destinations_and_endpoints(
    installation: Installation, connection: Connection, secure: Receiver, file: Path, source: str, *, sighup: bool
) -> None:
    replica = await start(installation, connection, url_of(secure), source, file)
    await connection.execute(INSERT)
    await until(connection, BOTH_UNTRUSTED)
    NEW.cert_pem.write_to_path(str(file))
    if sighup:
        replica.signal(signal.SIGHUP)
    await until(connection, BOTH_DONE)
    await replica.event("ca_certificates_read", changed=[source])


@pytest.mark.slow
async def test_invalid_ca_file_is_rejected_and_the_previous_certificates_stay_in_use(
    installation: Installation, connection: Connection, secure: Receiver, file: Path
) -> None:
    NEW.cert_pem.write_to_path(str(file))
    replica = await start(installation, connection, url_of(secure), "SSL_CERT_FILE", file)
    await connection.execute(INSERT)
    await until(connection, BOTH_DONE)
    await asyncio.to_thread(file.write_text, "")
    replica.signal(signal.SIGHUP)
    assert (await replica.event("ca_certificates_refused"))["why"].startswith("SSL_CERT_FILE: cannot use the TLS files")
    for each in secure.connections:
        each.reset()
    await connection.execute(INSERT)
    await until(connection, "SELECT count(*) = 4 FROM outbox.job WHERE status = 'done'")


@pytest.mark.slow
async def test_rotated_ca_of_the_grpc_exporter_needs_a_restart(
    installation: Installation, receiver: Receiver, file: Path
) -> None:
    installation.environment |= {
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"https://127.0.0.1:{free_port()}",
        "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc",
        "OTEL_EXPORTER_OTLP_CERTIFICATE": str(file),
    }
    installation.configure({"shop": {"url": receiver.url()}})
    replica = await installation.start()
    NEW.cert_pem.write_to_path(str(file))
    await replica.event("configuration_read", needs_restart=["OTEL_EXPORTER_OTLP_CERTIFICATE"])


async def test_removed_ca_is_not_trusted_through_an_open_connection_or_a_session(
    secure: Receiver, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(file))
    NEW.cert_pem.write_to_path(str(file))
    destination = secure.destination(url=url_of(secure))
    async with Sender() as sender:
        assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)
        OLD.cert_pem.write_to_path(str(file))
        await sender.reload_ca_certificates(None)
        result = await sender.send(destination, HEADERS, b"{}")
    assert isinstance(result, RequestError)
    assert result.error_class is ErrorClass.TLS


async def test_rotated_ca_reaches_token_requests(
    receiver: Receiver, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(file))
    async with raw_receiver(respond_and_close, tls=server_context()) as provider, Sender() as sender:
        destination = receiver.destination(auth=OAuth2(url_of(provider), "relay", "secret"))
        sender.authenticators.for_destination(destination)  # creates the token client while only OLD is trusted
        NEW.cert_pem.write_to_path(str(file))
        await sender.reload_ca_certificates(None)
        assert isinstance(await sender.send(destination, HEADERS, b"{}"), Response)


async def test_rotated_ca_reaches_wake_requests(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(file))
    monkeypatch.setattr("relay.multidb.wake_client._DEADLINE_S", 60)
    async with Receiver(status(202), tls=server_context()) as replica:
        with contextlib.closing(WakeClient(WakeAddress(url=url_of(replica), token="token"))) as client:
            assert await client.wake("north") is not None
            NEW.cert_pem.write_to_path(str(file))
            assert await client.wake("north") is None
