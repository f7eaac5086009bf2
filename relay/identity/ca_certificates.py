"""Locates the CA certificates that OpenSSL trusts by default, to reload them and to report that there are none."""

import contextlib
import os
import re
import ssl
from pathlib import Path

_VARIABLES = ("SSL_CERT_FILE", "SSL_CERT_DIR")
# In a certificate directory, OpenSSL finds only files that are named after the hash of the certificate's subject.
_HASHED_FILE_NAME = re.compile(r"[0-9a-f]{8}\.[0-9]+")


def system_ca_file() -> str | None:
    """Returns the path of Python's CA bundle, or None if there is none or SSL_CERT_FILE or SSL_CERT_DIR is set."""
    return None if _overriding_variables() else ssl.get_default_verify_paths().cafile


def default_ca_bundles() -> dict[str, str]:
    """Returns the bundle that is trusted without `tls.ca_file`, keyed by its source, or nothing if there is none.

    The system's certificate directory is omitted, because its tools update the system's bundle along with it.
    """
    if file := os.environ.get("SSL_CERT_FILE"):
        return {"SSL_CERT_FILE": file}
    file = ssl.get_default_verify_paths().cafile
    return {"system": file} if file else {}


def ca_directory_files() -> list[str]:
    """Returns the certificate files in SSL_CERT_DIR."""
    return _hashed_files(os.environ.get("SSL_CERT_DIR", ""))


def missing_ca_error() -> str | None:
    """Returns an error message with a remedy if no default CA certificates are available, or else None."""
    if _python_has_default_cas():
        return None
    if overrides := " and ".join(f"{name}={os.environ[name]}" for name in _overriding_variables()):
        return f"there is no certificate authority at {overrides}: correct or unset that"
    return "Python finds no certificate authorities: install ca-certificates, or name a file in SSL_CERT_FILE"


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
