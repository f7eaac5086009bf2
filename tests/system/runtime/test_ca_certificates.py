"""How CA certificates are found when Python has no default CA store and no SSL_CERT_* variable is set."""

import asyncio
import ssl
from urllib.parse import urlsplit

import certifi
import pytest
import trustme

from relay.http.sender import Sender
from relay.identity import ca_certificates
from relay.local import listen
from relay.model.delivery import RequestError, Response
from relay.telemetry import otlp
from tests.support.receiver import HEADERS, Receiver


@pytest.fixture
def authority(tmp_path, monkeypatch):
    """A new CA. The process trusts no CA until the test writes `system.pem` or `certifi.pem`."""
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.delenv(name, raising=False)
    paths = ssl.get_default_verify_paths()._replace(cafile=None, capath=None)
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: paths)
    monkeypatch.setattr(ca_certificates, "SYSTEM_FILES", (str(tmp_path / "system.pem"),))
    monkeypatch.setattr(certifi, "where", lambda: str(tmp_path / "certifi.pem"))
    return trustme.CA()


@pytest.fixture
async def secure(authority):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    async with Receiver(tls=context) as receiver:
        yield receiver


def url_of(receiver):
    return f"https://127.0.0.1:{receiver.port}/"


async def send(receiver):
    async with Sender() as sender:
        return await sender.send(receiver.destination(url=url_of(receiver)), HEADERS, b"{}")


@pytest.mark.parametrize("file", ["system.pem", "certifi.pem"])
async def test_system_or_certifi_ca_bundle_is_used_if_python_has_none(authority, secure, tmp_path, file):
    authority.cert_pem.write_to_path(tmp_path / file)
    assert isinstance(await send(secure), Response)


async def test_certifi_is_ignored_if_a_system_ca_bundle_exists(authority, secure, tmp_path):
    trustme.CA().cert_pem.write_to_path(tmp_path / "system.pem")
    authority.cert_pem.write_to_path(tmp_path / "certifi.pem")
    assert "unable to get local issuer" in (await send(secure)).detail


@pytest.mark.parametrize("variable", ["SSL_CERT_FILE", "SSL_CERT_DIR"])
async def test_ssl_cert_variable_disables_the_fallback_ca_bundle(authority, secure, tmp_path, monkeypatch, variable):
    authority.cert_pem.write_to_path(tmp_path / "system.pem")
    monkeypatch.setenv(variable, str(tmp_path / "missing"))
    assert isinstance(await send(secure), RequestError)


async def test_span_exporter_uses_the_fallback_ca_bundle(authority, secure, tmp_path, monkeypatch):
    authority.cert_pem.write_to_path(tmp_path / "system.pem")
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url_of(secure))
    traces = otlp.start_traces("one")
    traces.record_settle(1, 0.0)
    await traces.close()
    await secure.wait_for(1)


async def test_relay_listen_forwards_with_the_fallback_ca_bundle(authority, secure, tmp_path):
    authority.cert_pem.write_to_path(tmp_path / "system.pem")
    response = await asyncio.to_thread(listen._forward, urlsplit(url_of(secure)), "POST", "/", listen.Message(), b"{}")
    assert response.status < 300


async def test_check_and_ping_report_that_the_machine_has_no_ca_certificates(installation, secure, receiver, tmp_path):
    installation.fresh = True
    installation.environment |= {"SSL_CERT_FILE": str(tmp_path / "missing.pem"), "SSL_CERT_DIR": str(tmp_path)}
    installation.configure({"shop": {"url": url_of(secure)}, "plain": {"url": receiver.url()}})
    checked = await installation.succeed("check", "--json")
    assert "cannot verify certificates for shop" in checked
    assert f"SSL_CERT_FILE={tmp_path}/missing.pem" in checked
    pinged = await installation.command("ping", "shop")
    assert "the relay's own machine has no certificate authorities" in pinged.output + pinged.error
