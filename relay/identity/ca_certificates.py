"""Finds certificate authorities for a TLS library that has none, because it looks where its builder's machine had them.

That is so for the OpenSSL in psycopg's wheel, and for some Pythons. Whoever sets one of OpenSSL's variables has chosen
whom to trust, so nothing is added then.
"""

import contextlib
import os
import re
import ssl
from pathlib import Path

import certifi

#: The authorities of Debian, Red Hat, SUSE, and Alpine or macOS. They include those that an administrator has added.
SYSTEM_FILES = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
)
_VARIABLES = ("SSL_CERT_FILE", "SSL_CERT_DIR")
# In a folder, OpenSSL finds a certificate only under the hash of its subject.
_HASHED = re.compile(r"[0-9a-f]{8}\.[0-9]+")


def find_ca_file() -> str | None:
    """Returns Python's file of authorities, the system's, or else certifi's; or None if a variable chooses them."""
    if _chosen():
        return None
    files = (ssl.get_default_verify_paths().cafile, *SYSTEM_FILES, certifi.where())
    return next((each for each in files if each and _has_content(each)), None)


def fallback_ca_file() -> str | None:
    """Returns the file of authorities to load if Python has none by default."""
    return None if _python_has_some() else find_ca_file()


def missing_ca_error() -> str | None:
    """Returns the cause and the remedy if a connection without a file of its own would trust nobody."""
    if _python_has_some() or find_ca_file():
        return None
    if chosen := " and ".join(f"{name}={os.environ[name]}" for name in _chosen()):
        return f"there is no certificate authority at {chosen}: correct or unset that"
    return "this machine has no certificate authorities: install ca-certificates, or name a file in SSL_CERT_FILE"


def _chosen() -> list[str]:
    return [name for name in _VARIABLES if os.environ.get(name)]


def _python_has_some() -> bool:
    paths = ssl.get_default_verify_paths()
    if paths.cafile and _has_content(paths.cafile):
        return True
    # Python's `capath` is None if the variable lists several folders.
    folders = os.environ.get("SSL_CERT_DIR") or paths.capath or ""
    return any(map(_has_hashed_file, filter(None, folders.split(os.pathsep))))


def _has_content(file: str) -> bool:
    return os.access(file, os.R_OK) and Path(file).stat().st_size > 0


def _has_hashed_file(folder: str) -> bool:
    with contextlib.suppress(OSError):
        return any(_HASHED.fullmatch(each.name) for each in Path(folder).iterdir())
    return False
