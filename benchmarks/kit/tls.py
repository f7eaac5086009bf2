"""TLS for benchmark receivers, with an RSA certificate chain like one from a public certificate authority.

The leaf certificate is valid for 127.0.0.1 and for every name that `hostname` returns. Nothing is added to the system's
trust store: clients get the root certificate through `CertChain.environment`.
"""

import os
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Self

import trustme

from benchmarks.kit.hosts import DOMAIN
from tests.support.tls import server_context


def hostname(number: int) -> str:
    """Returns a distinct host name for each number. `benchmarks.kit.hosts` resolves these names to 127.0.0.1."""
    return f"h{number}.{DOMAIN}"


@dataclass(frozen=True)
class CertChain:
    """The PEM files of a root certificate, and of a server certificate with its intermediate. Keys have 2,048 bits."""

    folder: Path

    @classmethod
    def issue(cls, folder: Path) -> Self:
        """Generates a new chain, and writes its files to `folder`."""
        chain, rsa = cls(folder), trustme.KeyType.RSA
        root = trustme.CA(key_type=rsa)
        leaf = root.create_child_ca(key_type=rsa).issue_cert("127.0.0.1", f"*.{DOMAIN}", key_type=rsa)
        root.cert_pem.write_to_path(chain.root)
        leaf.private_key_and_cert_chain_pem.write_to_path(chain.certificate)
        return chain

    @property
    def root(self) -> Path:
        """The certificate that clients have to trust."""
        return self.folder / "root.pem"

    @property
    def certificate(self) -> Path:
        """The file with the server's private key and certificate chain."""
        return self.folder / "server.pem"

    @property
    def environment(self) -> dict[str, str]:
        """The variables that make Python and Node.js trust the root, and use their default key exchange groups.

        A machine's OpenSSL configuration can prefer other groups, and would apply to only some of the systems.
        """
        return {"SSL_CERT_FILE": str(self.root), "NODE_EXTRA_CA_CERTS": str(self.root), "OPENSSL_CONF": os.devnull}

    def server(self, *, resumes: bool = True) -> ssl.SSLContext:
        """Returns a server TLS context that uses this chain."""
        return server_context(self.certificate, resumes=resumes)
