"""A certificate authority that issues TLS server and client certificates for tests."""

import datetime as dt
import ssl
from pathlib import Path

import trustme

YESTERDAY = dt.datetime.now(dt.UTC) - dt.timedelta(days=1)


class CertificateAuthority:
    """A temporary certificate authority. `file` is the path of its PEM certificate."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(exist_ok=True)
        self.ca = trustme.CA()
        self.folder = folder
        self.file = str(folder / "ca.pem")
        self.ca.cert_pem.write_to_path(self.file)

    def server(self, *names: str, expired: bool = False) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.ca.issue_cert(*names, not_after=YESTERDAY if expired else None).configure_cert(context)
        return context

    def client(self) -> tuple[str, str]:
        certificate = self.ca.issue_cert("relay.test")
        files = str(self.folder / "client.pem"), str(self.folder / "client.key")
        certificate.cert_chain_pems[0].write_to_path(files[0])
        certificate.private_key_pem.write_to_path(files[1])
        return files
