"""What happens to connections and TLS contexts when destinations or their TLS files change."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from relay.config.resolve import file_digest
from relay.errors import ConfigError
from relay.http.sender import Sender
from relay.model.delivery import RequestError, Response
from relay.model.destination import Destination, Tls
from tests.support.certificate_authority import CertificateAuthority
from tests.support.receiver import HEADERS, OK, Connection, Receiver, keep_responding, raw_receiver
from tests.support.waiting import eventually
from tests.unit.http.closing import CLOSE_S


def trusting(receiver: Receiver, file: str) -> Destination:
    """Returns a destination that trusts the CA certificates currently in `file`."""
    tls = Tls(ca_file=file, contents=(("ca_file", file_digest(file)),))
    return receiver.destination(url=f"https://localhost:{receiver.port}/", tls=tls)


async def test_replaced_ca_file_is_trusted_after_a_reload(sender: Sender, tmp_path: Path) -> None:
    old, new = (CertificateAuthority(tmp_path / name) for name in ("old", "new"))
    file = tmp_path / "ca.pem"
    old.ca.cert_pem.write_to_path(str(file))
    async with raw_receiver(keep_responding, tls=new.server("localhost")) as receiver:
        before = trusting(receiver, str(file))
        assert isinstance(await sender.send(before, HEADERS, b"{}"), RequestError)
        new.ca.cert_pem.write_to_path(str(file))
        after = trusting(receiver, str(file))
        sender.load_tls_files([after])
        sender.configure([after])
        assert isinstance(await sender.send(after, HEADERS, b"{}"), Response)


async def test_request_in_flight_finishes_before_a_removed_destinations_connection_closes(sender: Sender) -> None:
    may_respond = asyncio.Event()

    async def respond(connection: Connection) -> None:
        await connection.request()
        await may_respond.wait()
        await connection.write(OK)
        await connection.until_lost()

    async with raw_receiver(respond) as receiver:
        sending = asyncio.create_task(sender.send(receiver.destination(), HEADERS, b"{}"))
        await eventually(lambda: receiver.connections, every_s=0)
        sender.configure([])
        assert not receiver.connections[0].lost.is_set()
        may_respond.set()
        assert isinstance(await sending, Response)
        await asyncio.wait_for(receiver.connections[0].lost.wait(), CLOSE_S)


async def test_changing_max_in_flight_or_secrets_keeps_the_connection(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as receiver:
        destination = receiver.destination()
        await sender.send(destination, HEADERS, b"{}")
        changed = replace(destination, max_in_flight=3, secrets=(b"new",))
        sender.configure([changed])
        await sender.send(changed, HEADERS, b"{}")
    assert len(receiver.connections) == 1


async def test_client_certificate_with_a_mismatched_key_is_rejected(
    sender: Sender, authority: CertificateAuthority
) -> None:
    certificate, _ = authority.client()
    _, other = CertificateAuthority(authority.folder / "other").client()
    tls = Tls(client_certificate_file=certificate, client_key_file=other, contents=(("client_key_file", b"x"),))
    with pytest.raises(ConfigError) as caught:
        sender.load_tls_files([Destination("shop", "https://localhost/", tls=tls)])
    assert str(caught.value) == (
        f"destinations.shop.tls: cannot use the TLS files {certificate}, {other}: KEY_VALUES_MISMATCH"
    )


@pytest.fixture
def authority(tmp_path: Path) -> CertificateAuthority:
    """A certificate authority that writes its files to the test's temporary directory."""
    return CertificateAuthority(tmp_path)
