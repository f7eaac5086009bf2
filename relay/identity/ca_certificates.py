"""Finds CA certificates for an OpenSSL build whose compiled-in default paths do not exist on this machine.

This affects the OpenSSL bundled in psycopg's wheel, and some Python builds. If SSL_CERT_FILE or SSL_CERT_DIR is set,
the operator has chosen which CAs to trust, so no fallback is used.
"""

import contextlib
import os
import re
import ssl
from pathlib import Path

import certifi

#: The system CA bundles of Debian, Red Hat, SUSE, and Alpine or macOS. They include CAs added by an administrator.
SYSTEM_FILES = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
)
_VARIABLES = ("SSL_CERT_FILE", "SSL_CERT_DIR")
# In a certificate directory, OpenSSL finds only files that are named after the hash of the certificate's subject.
_HASHED_FILE_NAME = re.compile(r"[0-9a-f]{8}\.[0-9]+")


def find_ca_file() -> str | None:
    """Returns the path of the first available CA bundle: Python's default, then the system's, then certifi's.

    Returns None if SSL_CERT_FILE or SSL_CERT_DIR is set.
    """
    if _overriding_variables():
        return None
    files = (ssl.get_default_verify_paths().cafile, *SYSTEM_FILES, certifi.where())
    return next((file for file in files if file and _has_content(file)), None)


def fallback_ca_file() -> str | None:
    """Returns the CA bundle to load if Python has no default CA certificates, or else None."""
    return None if _python_has_default_cas() else find_ca_file()


def default_ca_bundles() -> dict[str, str]:
    """Returns the bundle that is trusted without `tls.ca_file`, keyed by its source, or nothing if there is none.

    The system's certificate directory is omitted, because its tools update the system's bundle along with it.
    """
    if file := os.environ.get("SSL_CERT_FILE"):
        return {"SSL_CERT_FILE": file}
    file = find_ca_file() or ssl.get_default_verify_paths().cafile
    return {"system": file} if file else {}


def ca_directory_files() -> list[str]:
    """Returns the certificate files in SSL_CERT_DIR."""
    return _hashed_files(os.environ.get("SSL_CERT_DIR", ""))


def missing_ca_error() -> str | None:
    """Returns an error message with a remedy if no default CA certificates are available, or else None."""
    if _python_has_default_cas() or find_ca_file():
        return None
    if overrides := " and ".join(f"{name}={os.environ[name]}" for name in _overriding_variables()):
        return f"there is no certificate authority at {overrides}: correct or unset that"
    return "this machine has no certificate authorities: install ca-certificates, or name a file in SSL_CERT_FILE"


def _overriding_variables() -> list[str]:
    return [name for name in _VARIABLES if os.environ.get(name)]


def _python_has_default_cas() -> bool:
    paths = ssl.get_default_verify_paths()
    if paths.cafile and _has_content(paths.cafile):
        return True
    # Read SSL_CERT_DIR directly, because Python's `capath` is None if the variable lists multiple directories.
    return bool(_hashed_files(os.environ.get("SSL_CERT_DIR") or paths.capath or ""))


def _has_content(file: str) -> bool:
    return os.access(file, os.R_OK) and Path(file).stat().st_size > 0


def _hashed_files(folders: str) -> list[str]:
    files: list[str] = []
    for folder in filter(None, folders.split(os.pathsep)):
        with contextlib.suppress(OSError):
            names = os.listdir(folder)  # noqa: PTH208 - replicas poll this, and pathlib is several times slower
            files += [f"{folder}/{name}" for name in filter(_HASHED_FILE_NAME.fullmatch, names)]
    return files
