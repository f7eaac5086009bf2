"""Helpers for sending requests over TLS, and for servers that require a client certificate."""

import ssl

from relay.http.sender import Sender
from relay.model.delivery import RequestResult
from relay.model.destination import Tls
from tests.support.certificate_authority import CertificateAuthority
from tests.support.receiver import HEADERS, Receiver


async def send(sender: Sender, receiver: Receiver, tls: Tls, host: str = "localhost") -> RequestResult:
    destination = receiver.destination(url=f"https://{host}:{receiver.port}/", tls=tls)
    return await sender.send(destination, HEADERS, b"{}")


VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]


def mtls_context(authority: CertificateAuthority, version: ssl.TLSVersion) -> ssl.SSLContext:
    server = authority.server("localhost")
    server.maximum_version = version
    server.verify_mode = ssl.CERT_REQUIRED
    authority.ca.configure_trust(server)
    return server
