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
    folders = os.environ.get("SSL_CERT_DIR") or paths.capath or ""
    return any(map(_has_hashed_file, filter(None, folders.split(os.pathsep))))


def _has_content(file: str) -> bool:
    return os.access(file, os.R_OK) and Path(file).stat().st_size > 0


def _has_hashed_file(folder: str) -> bool:
    with contextlib.suppress(OSError):
        return any(_HASHED_FILE_NAME.fullmatch(path.name) for path in Path(folder).iterdir())
    return False
