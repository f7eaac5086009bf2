"""TLS for the receivers of benchmarks: a chain of RSA certificates as a public authority issues them.

The leaf is valid for 127.0.0.1 and for every name of `host`. Nothing here is installed as trusted: a client is given
the root through `CertChain.environment`.
"""

import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Self

import trustme

from benchmarks.kit.hosts import DOMAIN
from tests.support.tls import server_context


def hostname(number: int) -> str:
    """The name of one of any number of hosts; see `benchmarks.kit.hosts`."""
    return f"h{number}.{DOMAIN}"


@dataclass(frozen=True)
class CertChain:
    """The files of a root, and of a server that sends its certificate and an intermediate one. All have 2,048 bits."""

    folder: Path

    @classmethod
    def issue(cls, folder: Path) -> Self:
        """Writes new files into `folder`."""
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
        """The server's key and certificates."""
        return self.folder / "server.pem"

    @property
    def environment(self) -> dict[str, str]:
        """The variables that make Python and Node.js trust the root."""
        return {"SSL_CERT_FILE": str(self.root), "NODE_EXTRA_CA_CERTS": str(self.root)}

    def server(self, *, resumes: bool = True) -> ssl.SSLContext:
        """The context of a receiver with this chain."""
        return server_context(self.certificate, resumes=resumes)
