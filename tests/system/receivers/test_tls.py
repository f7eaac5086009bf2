"""A replica applies a destination's TLS settings, and stores its faults. tests/unit/http has the kinds of faults."""

import ssl

import pytest

from tests.support.certificate_authority import CertificateAuthority
from tests.support.receiver import Connection, Handler, keep_responding
from tests.system.receivers.hostile import HostileDestination, Receivers

pytestmark = pytest.mark.linux


def speaking(server: ssl.SSLContext) -> Handler:
    """A handler that begins TLS and then responds to every request."""

    async def handler(connection: Connection) -> None:
        await connection.writer.start_tls(server)
        await keep_responding(connection)

    return handler


async def refused(receivers: Receivers, destination: HostileDestination, server: ssl.SSLContext) -> str:
    """Checks that both attempts of a job fail with a TLS fault; returns the detail of the last one."""
    result = await receivers.deliver(destination, speaking(server), max_attempts=2)
    assert (result.status, result.failed) == ("dead", [("tls", None)] * 2)
    return await receivers.detail(result.job)


async def test_the_reason_for_an_untrusted_certificate_is_stored(
    receivers: Receivers, authority: CertificateAuthority
) -> None:
    detail = await refused(receivers, receivers.destination("wrong-host"), authority.server("other.example"))
    assert "Hostname mismatch" in detail


@pytest.mark.parametrize("name", ["anonymous", "client"])
async def test_a_configured_client_certificate_is_presented(
    receivers: Receivers, authority: CertificateAuthority, name: str
) -> None:
    server = authority.server("localhost")
    server.maximum_version = (
        ssl.TLSVersion.TLSv1_2
    )  # with 1.3, the refusal arrives after the client's side of the handshake
    server.verify_mode = ssl.CERT_REQUIRED
    authority.ca.configure_trust(server)
    if name == "client":
        assert (await receivers.deliver(receivers.destination(name), speaking(server))).status == "done"
    else:
        await refused(receivers, receivers.destination(name), server)


async def test_an_endless_tls_handshake_delays_nobody(receivers: Receivers) -> None:
    async def handler(connection: Connection) -> None:
        await connection.until_lost()

    result = await receivers.deliver(receivers.destination("silent-impatient"), handler)
    assert result.failed == [("connect", None)]
    assert await receivers.delays_nobody(receivers.destination("silent"), handler)


async def test_revocation_lists_are_ignored(receivers: Receivers, revoked: tuple[ssl.SSLContext, str]) -> None:
    result = await receivers.deliver(receivers.destination("revoked"), speaking(revoked[0]))
    assert (result.status, result.failed) == ("done", [])
