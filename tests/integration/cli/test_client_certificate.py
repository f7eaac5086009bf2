"""`relay check` and `relay ping` report problems with the relay's own client certificate."""

import asyncio
import contextlib
import socket
import ssl
import time
from datetime import UTC, datetime, timedelta

import pytest
import trustme

from relay.config import load
from relay.model.destination import Destination, Tls
from relay.operator.check.configuration import check_configuration
from relay.operator.client_certificates import check_destination_certificates
from relay.operator.ping_advice import suggest_remedy
from relay.operator.trials.ping import ping
from tests.integration.cli.running import configure
from tests.support.receiver import Receiver, status

CA = trustme.CA()


def issue(folder, start_days, end_days, issuer=CA):
    start, end = (datetime.now(UTC) + timedelta(days=days) for days in (start_days, end_days))
    certificate = issuer.issue_cert("relay.example", not_before=start, not_after=end)
    certificate.private_key_and_cert_chain_pem.write_to_path(folder / "client.pem")
    CA.cert_pem.write_to_path(folder / "ca.pem")
    return Tls(str(folder / "ca.pem"), str(folder / "client.pem"))


def bank(tls, port=9):
    return [Destination("bank", f"https://127.0.0.1:{port}/", tls=tls)]


def server_context(issuer=CA):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    issuer.issue_cert("127.0.0.1").configure_cert(context)
    CA.configure_trust(context)
    return context


@pytest.mark.parametrize(
    ("start_days", "end_days", "levels"),
    [
        (-9, -1, ["fault"]),
        (1, 9, ["fault"]),
        (-300, 29, ["warning"]),
        (-300, 31, []),
        (-2, 1, []),
        (-4, 1, ["warning"]),
    ],
)
def test_certificate_expiry_warning_period_depends_on_the_certificate_lifetime(tmp_path, start_days, end_days, levels):
    results = check_destination_certificates(bank(issue(tmp_path, start_days, end_days)), time.time())
    assert [each.level for each in results] == levels


async def test_check_fails_for_an_expired_certificate(relay, configured, tmp_path):
    tls = f"{{client_certificate_file: {issue(tmp_path, -9, -1).client_certificate_file}}}"
    configure(configured, more=f"  bank: {{url: 'https://127.0.0.1:9/', signed: false, tls: {tls}}}\n")
    result = await relay("check")
    assert (result.code, "client certificate for bank expired" in result.out) == (1, True)


def test_check_warns_about_the_database_certificate(configured, tmp_path):
    configured.write_text(f"database: {{dsn: 'sslcert={issue(tmp_path, -9, -1).client_certificate_file}'}}")
    results, _ = check_configuration(load(configured, {}))
    assert [each.level for each in results if "for the database expired" in each.sentence] == ["warning"]


@pytest.mark.parametrize(
    ("status_code", "issuer", "is_cause"),
    [(400, CA, True), (204, CA, False), (500, CA, False), (204, trustme.CA(), False)],
)
async def test_ping_reports_an_expired_certificate_as_the_likely_cause_only_when_plausible(
    tmp_path, status_code, issuer, is_cause
):
    async with Receiver(status(status_code), tls=server_context(issuer)) as receiver:
        pinged = await ping(bank(issue(tmp_path, -9, -1), receiver.port), "bank")
    assert "client certificate for bank expired" in pinged.advice
    assert ("likely cause" in pinged.advice) == is_cause


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(("end_days", "issuer"), [(-1, CA), (90, trustme.CA())], ids=["expired", "unknown CA"])
async def test_advice_for_a_tls_alert_mentions_the_client_certificate_setting(tmp_path, version, end_days, issuer):
    context = server_context()
    context.verify_mode, context.maximum_version = ssl.CERT_REQUIRED, version

    def reject(listener: socket.socket) -> socket.socket:
        connection, _ = listener.accept()
        with contextlib.suppress(ssl.SSLError):
            context.wrap_socket(connection.dup(), server_side=True).close()
        # Closing now could reset the connection before the client reads the alert.
        return connection

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(30)
        destinations = bank(issue(tmp_path, -9, end_days, issuer), listener.getsockname()[1])
        connection, pinged = await asyncio.gather(asyncio.to_thread(reject, listener), ping(destinations, "bank"))
        connection.close()
    assert "`tls.client_certificate_file`" in pinged.advice
    assert "`tls.client_certificate_file`" in suggest_remedy(pinged.detail)
