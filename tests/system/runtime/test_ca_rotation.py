"""A running replica applies rotated CA certificates from every source, or asks for a restart."""

import asyncio
import contextlib
import shutil
import signal
import ssl
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
import trustme

from relay.http.sender import Sender
from relay.model.delivery import ErrorClass, RequestError, Response
from relay.model.destination import OAuth2, Tls
from relay.model.multidb import WakeAddress
from relay.multidb.wake_client import WakeClient
from relay.runtime.ca_reload import CaReloader
from relay.runtime.senders import Senders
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


async def reloaded(sender: Sender, change: Callable[[], object]) -> None:
    """Changes CA files and reloads them, as a replica does on SIGHUP."""
    reloader = CaReloader(Senders(sender), None)
    await sender.preload_tls_context(Tls())
    change()
    await reloader.poll(requested=True)


async def is_trusted(sender: Sender, receiver: Receiver) -> bool:
    return isinstance(await sender.send(receiver.destination(url=url_of(receiver)), HEADERS, b"{}"), Response)


@pytest.fixture
def directory(file: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """SSL_CERT_DIR, with NEW in `file` and an unrelated CA."""
    monkeypatch.setenv("SSL_CERT_DIR", str(file.parent))
    NEW.cert_pem.write_to_path(str(file))
    trustme.CA().cert_pem.write_to_path(str(file.with_name("00000000.0")))
    return file.parent


@pytest.mark.usefixtures("directory")
@pytest.mark.parametrize("length", [0, 200])
async def test_partly_written_file_in_the_ca_directory_keeps_its_ca(secure: Receiver, file: Path, length: int) -> None:
    async with Sender() as sender:
        await reloaded(sender, lambda: file.write_bytes(NEW.cert_pem.bytes()[:length]))
        assert await is_trusted(sender, secure)


async def test_reloaded_cas_outlive_their_directory(secure: Receiver, directory: Path) -> None:
    async with Sender() as sender:
        await reloaded(sender, (directory / "00000000.0").unlink)
        shutil.rmtree(directory)
        assert await is_trusted(sender, secure)


async def test_file_that_was_never_valid_does_not_prevent_removing_a_ca(
    secure: Receiver, directory: Path, file: Path
) -> None:
    (directory / "11111111.0").touch()
    async with Sender() as sender:
        await reloaded(sender, file.unlink)
        assert not await is_trusted(sender, secure)


@pytest.mark.slow
async def test_ca_file_that_ends_inside_a_begin_line_is_rejected(
    installation: Installation, connection: Connection, secure: Receiver, file: Path
) -> None:
    replica = await start(installation, connection, url_of(secure), ENDPOINTS, file)
    await asyncio.to_thread(file.write_bytes, OLD.cert_pem.bytes() + NEW.cert_pem.bytes()[:15])
    replica.signal(signal.SIGHUP)
    for name in ("ca_certificates_refused", "configuration_refused"):
        assert "is truncated" in (await replica.event(name))["why"]


@pytest.mark.slow
async def test_new_tls_settings_wait_until_the_trust_store_is_usable(
    installation: Installation, secure: Receiver, file: Path
) -> None:
    installation.environment["SSL_CERT_FILE"] = str(file)
    installation.configure({"shop": {"url": url_of(secure)}})
    replica = await installation.start()
    await asyncio.to_thread(file.unlink)
    installation.configure({"shop": {"url": url_of(secure), "tls": {"minimum_version": "1.3"}}})
    replica.signal(signal.SIGHUP)
    assert "SSL_CERT_FILE" in (await replica.event("configuration_refused"))["why"]
    NEW.cert_pem.write_to_path(str(file))
    replica.signal(signal.SIGHUP)
    await replica.event("configuration_read")
