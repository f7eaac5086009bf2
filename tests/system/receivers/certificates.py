"""Certificates and destination settings for the TLS tests."""

import datetime as dt
import ssl

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from tests.support.certificate_authority import CertificateAuthority
from tests.system.receivers.hostile import SHORT_CONNECT, HostileSettings


def revoked(authority: CertificateAuthority) -> tuple[ssl.SSLContext, str]:
    """Returns a server context with a revoked certificate, and a PEM file with the CA and its revocation list."""
    certificate = authority.ca.issue_cert("localhost")
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    certificate.configure_cert(server)
    serial = x509.load_pem_x509_certificate(certificate.cert_chain_pems[0].bytes()).serial_number
    issuer = x509.load_pem_x509_certificate(authority.ca.cert_pem.bytes())
    key = serialization.load_pem_private_key(authority.ca.private_key_pem.bytes(), None)
    now = dt.datetime.now(dt.UTC)
    revocations = (
        x509.CertificateRevocationListBuilder()
        .issuer_name(issuer.subject)
        .last_update(now)
        .next_update(now + dt.timedelta(days=1))
        .add_revoked_certificate(x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(now).build())
        .sign(key, hashes.SHA256())  # type: ignore[arg-type]
    )
    file = authority.folder / "revoked.pem"
    file.write_bytes(authority.ca.cert_pem.bytes() + revocations.public_bytes(serialization.Encoding.PEM))
    return server, str(file)


def tls_destinations(authority: CertificateAuthority, revocations: str) -> HostileSettings:
    """Returns the settings of the destinations with TLS."""
    certificate, key = authority.client()
    trusting = {"url": "https://localhost:{port}/hook", "tls": {"ca_file": authority.file}}
    listed = {**trusting, "tls": {"ca_file": revocations}}
    client = {**trusting, "tls": {"ca_file": authority.file, "client_certificate_file": certificate,
                                  "client_key_file": key}}  # fmt: skip
    names = ("wrong-host", "silent", "anonymous")
    impatient = {**trusting, **SHORT_CONNECT}
    return {**dict.fromkeys(names, trusting), "client": client, "revoked": listed, "silent-impatient": impatient}
