"""A replica applies a destination's TLS settings and records TLS errors. tests/unit/http covers each kind of error."""

import ssl

import pytest

from tests.support.certificate_authority import CertificateAuthority
from tests.support.receiver import Connection, Handler, keep_responding
from tests.system.receivers.hostile import HostileDestination, Receivers

pytestmark = pytest.mark.linux


def serve_tls(server: ssl.SSLContext) -> Handler:
    """Returns a handler that starts TLS and then responds to every request."""

    async def handler(connection: Connection) -> None:
        await connection.writer.start_tls(server)
        await keep_responding(connection)

    return handler


async def refused(receivers: Receivers, destination: HostileDestination, server: ssl.SSLContext) -> str:
    """Asserts that both attempts of a job fail with a TLS error, and returns the last error's detail."""
    result = await receivers.deliver(destination, serve_tls(server), max_attempts=2)
    assert (result.status, result.failed) == ("dead", [("tls", None)] * 2)
    return await receivers.detail(result.job)


async def test_certificate_hostname_mismatch_is_recorded_in_the_error_detail(
    receivers: Receivers, authority: CertificateAuthority
) -> None:
    detail = await refused(receivers, receivers.destination("wrong-host"), authority.server("other.example"))
    assert "Hostname mismatch" in detail


@pytest.mark.parametrize("name", ["anonymous", "client"])
async def test_mutual_tls_succeeds_only_with_a_configured_client_certificate(
    receivers: Receivers, authority: CertificateAuthority, name: str
) -> None:
    server = authority.server("localhost")
    server.maximum_version = (
        ssl.TLSVersion.TLSv1_2
    )  # with TLS 1.3, the rejection arrives after the client has finished its handshake
    server.verify_mode = ssl.CERT_REQUIRED
    authority.ca.configure_trust(server)
    if name == "client":
        assert (await receivers.deliver(receivers.destination(name), serve_tls(server))).status == "done"
    else:
        await refused(receivers, receivers.destination(name), server)


async def test_stalled_tls_handshake_times_out_and_delays_no_other_destination(receivers: Receivers) -> None:
    async def handler(connection: Connection) -> None:
        await connection.until_lost()

    result = await receivers.deliver(receivers.destination("silent-impatient"), handler)
    assert result.failed == [("connect", None)]
    assert await receivers.delays_nobody(receivers.destination("silent"), handler)


async def test_certificate_revocation_lists_are_ignored(
    receivers: Receivers, revoked: tuple[ssl.SSLContext, str]
) -> None:
    result = await receivers.deliver(receivers.destination("revoked"), serve_tls(revoked[0]))
    assert (result.status, result.failed) == ("done", [])
