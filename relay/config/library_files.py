"""Checks the files that libpq and OpenSSL read themselves, since they skip faulty parts or fail without the cause."""

import contextlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from relay.config.dsn import parse_dsn
from relay.config.settings import Settings
from relay.model.destination import Tls
from relay.text.encoding import BOM, detect_encoding
from relay.text.pem import MAX_FILE_BYTES, PemKind, has_block, is_binary, pem_error

# Each parameter of libpq that names a file: its variable, its default below the home directory, and the kind of PEM.
_LIBPQ: dict[str, tuple[str, str, PemKind | None]] = {
    "sslrootcert": ("PGSSLROOTCERT", ".postgresql/root.crt", "certificate"),
    "sslcert": ("PGSSLCERT", ".postgresql/postgresql.crt", "certificate"),
    "sslkey": ("PGSSLKEY", ".postgresql/postgresql.key", "private key"),
    "sslcrl": ("PGSSLCRL", ".postgresql/root.crl", "revocation list"),
    "passfile": ("PGPASSFILE", ".pgpass", None),
    "servicefile": ("PGSERVICEFILE", ".pg_service.conf", None),
}
_VARIABLES: dict[str, PemKind] = {
    "SSL_CERT_FILE": "certificate",
    **{
        f"OTEL_EXPORTER_OTLP_{signal}{name}": "private key" if name == "CLIENT_KEY" else "certificate"
        for signal in ("", "TRACES_", "METRICS_")
        for name in ("CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY")
    },
}


def database_file_errors(settings: Settings, environ: Mapping[str, str] = os.environ) -> list[str]:
    """Return a sentence for each certificate, key, password file or service file that libpq cannot read completely."""
    faults = []
    for key, file, kind in database_files(settings, environ):
        data = file_content(file)
        if not data or (key == "sslkey" and is_binary(data)):  # libpq reads keys in DER too
            continue
        if fault := pem_error(data, kind) if kind else _text_fault(data):
            faults.append(f"the database's {key} {file} {fault}")
    return list(dict.fromkeys(faults))


def database_files(
    settings: Settings, environ: Mapping[str, str] = os.environ
) -> Iterator[tuple[str, str, PemKind | None]]:
    """Yield the parameter, path and PEM kind of each file that libpq looks for."""
    several = (dsn for _, dsn, _, _ in settings.databases.connections())
    for dsn in filter(None, (settings.database.dsn, settings.database.listen_dsn, *several)):
        given = parse_dsn(dsn.get_secret_value()) or {}
        for key, (variable, default, kind) in _LIBPQ.items():
            yield key, given.get(key) or environ.get(variable) or f"{environ.get('HOME', '')}/{default}", kind


def tls_file_errors(settings: Settings, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a sentence for each faulty file that a variable names, and each that a destination can use only in part.

    The sender reports the files that a destination cannot use at all.
    """
    for variable, kind in _VARIABLES.items():
        if (data := file_content(environ.get(variable, ""))) and (fault := pem_error(data, kind)):
            yield f"{variable}: {environ[variable]} {fault}"
    sections = {each.tls for each in settings.destinations.values()}
    for file, kind in sorted({named for section in sections for named in Tls(**section.model_dump()).files()}):
        if has_block(data := file_content(file), kind) and (fault := pem_error(data, kind)):
            yield f"{file} {fault}"


def _text_fault(data: bytes) -> str | None:
    if (encoding := detect_encoding(data)) != "UTF-8":
        return f"is saved as {encoding}; save it as UTF-8 without a byte order mark"
    if data.startswith(BOM.encode()):
        return "begins with a byte order mark, so libpq cannot read its first line; save it as UTF-8 without one"
    return None


def file_content(file: str) -> bytes:
    """Return the file's content, or b"" if it is missing or unreadable.

    Such a file may be optional, and otherwise the library reports it.
    """
    with contextlib.suppress(OSError, ValueError):
        if Path(file).is_file():
            with Path(file).open("rb") as stream:
                return stream.read(MAX_FILE_BYTES)
    return b""
