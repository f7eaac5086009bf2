"""Checks the validity period of the relay's client certificates, which OpenSSL presents even after they expire."""

import base64
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime

from relay.config import Settings
from relay.config.library_files import database_files, file_content
from relay.http.tls.certificate import validity_epoch_s
from relay.model.destination import Destination
from relay.operator.check_result import CheckResult
from relay.text.counts import join_names
from relay.text.times import format_time

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----([^-]+)-----END")
_WARNING_S = 30 * 86_400
# Warn about expiry only in this last fraction of a certificate's lifetime. Otherwise, a short-lived certificate would
# always cause a warning, even if it is renewed on schedule.
_WARNING_FRACTION = 0.25


def check_destination_certificates(destinations: Iterable[Destination], now_epoch_s: float) -> Iterator[CheckResult]:
    """Yields an error for each client certificate that is not valid now, and a warning for each that expires soon."""
    users: dict[str, list[str]] = {}
    for destination in destinations:
        if destination.tls.client_certificate_file and destination.url.lower().startswith("https:"):
            users.setdefault(destination.tls.client_certificate_file, []).append(destination.name)
    for file, names in users.items():
        yield from _check_validity(file, join_names(names), "tls.client_certificate_file", now_epoch_s)


def check_database_certificates(settings: Settings, now_epoch_s: float) -> Iterator[CheckResult]:
    """Checks the database client certificates. Only warns, because the server may not require a certificate."""
    for file in sorted({file for key, file, _ in database_files(settings) if key == "sslcert"}):
        for result in _check_validity(file, "the database", "sslcert", now_epoch_s):
            yield replace(result, level="warning")


def _check_validity(file: str, users: str, setting: str, now_epoch_s: float) -> Iterator[CheckResult]:
    # Check only the first (leaf) certificate, because a server may verify it without the rest of the chain.
    block = _CERTIFICATE.search(file_content(file))
    try:
        start_s, end_s = validity_epoch_s(base64.b64decode(block[1] if block else b""))
    except ValueError:  # other checks report unreadable files
        return
    start, end = (format_time(datetime.fromtimestamp(epoch_s, UTC)) for epoch_s in (start_s, end_s))
    subject, renew = f"the relay's client certificate for {users}", f"renew {file} (`{setting}`)"
    if now_epoch_s > end_s:
        yield CheckResult("tls", "fault", f"{subject} expired at {end}: {renew}")
    elif now_epoch_s < start_s:
        yield CheckResult(
            "tls", "fault", f"{subject} is not valid until {start}: check this machine's clock, or {renew}"
        )
    elif end_s - now_epoch_s < min(_WARNING_S, (end_s - start_s) * _WARNING_FRACTION):
        yield CheckResult("tls", "warning", f"{subject} expires at {end}: {renew}")
