"""What the relay reports when Python finds no CA certificates."""

import ssl

import pytest
import trustme

from relay.identity.ca_certificates import missing_ca_error
from tests.support.receiver import Receiver


@pytest.fixture
async def secure():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    trustme.CA().issue_cert("127.0.0.1").configure_cert(context)
    async with Receiver(tls=context) as receiver:
        yield receiver


def url_of(receiver):
    return f"https://127.0.0.1:{receiver.port}/"


def test_python_without_ca_certificates_is_told_to_set_ssl_cert_file(monkeypatch):
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.delenv(name, raising=False)
    paths = ssl.get_default_verify_paths()._replace(cafile=None, capath=None)
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: paths)
    assert "name a file in SSL_CERT_FILE" in missing_ca_error()


async def test_check_and_ping_report_that_the_machine_has_no_ca_certificates(installation, secure, receiver, tmp_path):
    installation.fresh = True
    installation.environment |= {"SSL_CERT_FILE": str(tmp_path / "missing.pem"), "SSL_CERT_DIR": str(tmp_path)}
    installation.configure({"shop": {"url": url_of(secure)}, "plain": {"url": receiver.url()}})
    checked = await installation.succeed("check", "--json")
    assert "cannot verify certificates for shop" in checked
    assert f"SSL_CERT_FILE={tmp_path}/missing.pem" in checked
    pinged = await installation.command("ping", "shop")
    assert "the relay's own machine has no certificate authorities" in pinged.output + pinged.error
