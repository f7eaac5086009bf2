"""Explains why OpenSSL cannot read a PEM file or skips part of it, because OpenSSL's own errors do not."""

import re
from typing import Literal

PemKind = Literal["certificate", "private key", "revocation list"]

# Larger than any certificate bundle. The limit prevents endless reads from a device such as /dev/zero.
MAX_FILE_BYTES = 16 << 20
_BOM = "\ufeff"
_LABELS: dict[PemKind, str] = {"certificate": "CERTIFICATE", "private key": "PRIVATE KEY", "revocation list": "CRL"}
_BOUNDARY = re.compile(r"-----(BEGIN|END) [A-Z0-9 ]+-----")
# DER and PKCS #12 begin with a SEQUENCE that has a long or an indefinite length.
_BINARY = re.compile(rb"\x30[\x80-\x84]")


def has_block(data: bytes, kind: PemKind) -> bool:
    """Whether the file contains a BEGIN line for this kind of PEM block, in a form that OpenSSL recognizes."""
    pattern = rf"^(?:{_BOM})?-----BEGIN [A-Z0-9 ]*{_LABELS[kind]}-----[ \t\r]*$"
    return re.search(pattern.encode(), data, re.MULTILINE) is not None


def is_binary(data: bytes) -> bool:
    """Whether the file is DER or PKCS #12."""
    return _BINARY.match(data) is not None


def ends_in_begin_line(data: bytes) -> bool:
    """Whether the file was truncated within a BEGIN line, which OpenSSL ignores as if it were a comment."""
    last_line = data.rpartition(b"\n")[2]
    return bool(last_line) and b"-----BEGIN".startswith(last_line[:10])


def pem_error(data: bytes, kind: PemKind) -> str | None:
    """Returns the problem and remedy for a file that should contain `kind`, or None. Never quotes the content."""
    if not data.strip():
        return "is empty"
    if is_binary(data):
        return "is binary (DER or PKCS #12); convert it to PEM, with `openssl x509`, `openssl pkey` or `openssl pkcs12`"
    if b"\0" in data and b"-----BEGIN" not in data:
        return "contains NUL bytes, as UTF-16 text does; save it as UTF-8"
    if "-----BEGIN".encode("utf-16-le") in data:
        return "has a part in UTF-16, as PowerShell's >> appends it; save all of it as UTF-8"
    if error := _boundary_line_error(data.decode(errors="replace")):
        return error
    return None if has_block(data, kind) else f"contains no {kind}: no line is -----BEGIN {_LABELS[kind]}-----"


def _boundary_line_error(text: str) -> str | None:
    for number, line in enumerate(text.split("\n"), 1):
        content = line.removeprefix(_BOM).rstrip(" \t\r")
        if not _BOUNDARY.search(content) or _BOUNDARY.fullmatch(content) or content.startswith("#"):
            continue
        if _BOUNDARY.fullmatch(content.strip()):
            return f"has spaces around line {number}; remove the indentation of all lines"
        return f"has lost line breaks in line {number}; -----BEGIN and -----END each need a line of their own"
    return None
