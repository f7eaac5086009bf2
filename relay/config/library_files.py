"""Validates files that libpq and OpenSSL read directly. Both can skip invalid content or fail with unclear errors."""

import codecs
import contextlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from relay.config.dsn import parse_dsn
from relay.config.settings import Settings
from relay.model.destination import Tls
from relay.text.pem import MAX_FILE_BYTES, PemKind, has_block, is_binary, pem_error

# For each libpq file parameter: its environment variable, its default path under the home directory, and the expected
# PEM content (None for plain text).
_LIBPQ_FILES: dict[str, tuple[str, str, PemKind | None]] = {
    "sslrootcert": ("PGSSLROOTCERT", ".postgresql/root.crt", "certificate"),
    "sslcert": ("PGSSLCERT", ".postgresql/postgresql.crt", "certificate"),
    "sslkey": ("PGSSLKEY", ".postgresql/postgresql.key", "private key"),
    "sslcrl": ("PGSSLCRL", ".postgresql/root.crl", "revocation list"),
    "passfile": ("PGPASSFILE", ".pgpass", None),
    "servicefile": ("PGSERVICEFILE", ".pg_service.conf", None),
}
_PEM_VARIABLES: dict[str, PemKind] = {
    "SSL_CERT_FILE": "certificate",
    **{
        f"OTEL_EXPORTER_OTLP_{signal}{name}": "private key" if name == "CLIENT_KEY" else "certificate"
        for signal in ("", "TRACES_", "METRICS_")
        for name in ("CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY")
    },
}


def database_file_errors(settings: Settings, environ: Mapping[str, str] = os.environ) -> list[str]:
    """Returns an error for each certificate, key, password file or service file that libpq cannot fully parse."""
    errors = []
    for key, file, kind in database_files(settings, environ):
        data = file_content(file)
        if not data or (key == "sslkey" and is_binary(data)):  # libpq also accepts binary (DER) keys
            continue
        if error := pem_error(data, kind) if kind else _encoding_error(data):
            errors.append(f"the database's {key} {file} {error}")
    return list(dict.fromkeys(errors))


def database_files(
    settings: Settings, environ: Mapping[str, str] = os.environ
) -> Iterator[tuple[str, str, PemKind | None]]:
    """Yields the parameter, path and PEM kind of each file that libpq looks for."""
    for _, dsn in settings.connection_strings():
        parameters = parse_dsn(dsn) or {}
        for key, (variable, default, kind) in _LIBPQ_FILES.items():
            yield key, parameters.get(key) or environ.get(variable) or f"{environ.get('HOME', '')}/{default}", kind


def tls_file_errors(settings: Settings, environ: Mapping[str, str]) -> Iterator[str]:
    """Yields an error message for each invalid TLS file that an environment variable or a destination names.

    A destination's file is reported only if it is partly valid. The HTTP sender reports files that are entirely
    unusable.
    """
    for variable, kind in _PEM_VARIABLES.items():
        if (data := file_content(environ.get(variable, ""))) and (error := pem_error(data, kind)):
            yield f"{variable}: {environ[variable]} {error}"
    sections = {destination.tls for destination in settings.destinations.values()}
    for file, kind in sorted({entry for section in sections for entry in Tls(**section.model_dump()).files()}):
        if has_block(data := file_content(file), kind) and (error := pem_error(data, kind)):
            yield f"{file} {error}"


def _encoding_error(data: bytes) -> str | None:
    if b"\0" in data:
        return "contains NUL bytes, as UTF-16 text does; save it as UTF-8 without a byte order mark"
    if data.startswith(codecs.BOM_UTF8):
        return "begins with a byte order mark, so libpq cannot read its first line; save it as UTF-8 without one"
    return None


def file_content(file: str) -> bytes:
    """Returns the file's content, or b"" if it is missing or unreadable.

    That is not an error here: either the file is optional, or libpq or OpenSSL will report it.
    """
    with contextlib.suppress(OSError, ValueError):
        if Path(file).is_file():
            with Path(file).open("rb") as stream:
                return stream.read(MAX_FILE_BYTES)
    return b""
