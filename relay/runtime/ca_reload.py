"""Reloads the CA certificates that no destination names: `endpoints.tls.ca_file` and the default trust store.

This is independent of the configuration reload, except that new TLS settings need usable CA certificates. libpq, the
cloud SDKs and the OTLP exporter for HTTP need no reload, because they read their CAs for each new connection.
"""

import asyncio
import contextlib
import hashlib
import logging
import os
import ssl
from collections.abc import Iterable

from relay.config.changes import digest_files
from relay.config.library_files import file_content
from relay.errors import ConfigError
from relay.http.tls_context import describe_tls_error, load_ca_directory, tls_context
from relay.identity.ca_certificates import ca_directory_files, default_ca_bundles
from relay.model.destination import Destination, Tls
from relay.runtime.senders import Senders
from relay.telemetry import event
from relay.text.pem import ends_in_begin_line

_ENDPOINTS = "endpoints.tls.ca_file"
_DIRECTORY = "SSL_CERT_DIR"


class CaReloader:
    """Keeps the CA certificates of `senders` in sync with the files. Create it before the first request."""

    def __init__(self, senders: Senders, endpoint_ca_file: str | None) -> None:
        self._senders = senders
        self._endpoint_ca_file = endpoint_ca_file
        # Resolved once, because Python stops reporting the system bundle's path while the file is missing.
        self._bundles = default_ca_bundles() | ({_ENDPOINTS: endpoint_ca_file} if endpoint_ca_file else {})
        self._valid_directory_files = _valid_directory_files()
        # The digest of each source's files at the last poll, and of the content in use.
        self._polled = self._digest_sources()
        self._loaded = dict(self._polled)
        # The last logged error for `endpoints.tls.ca_file`, and under None for the default trust store.
        self._errors: dict[str | None, str] = {}

    async def poll(self, *, requested: bool) -> bool:
        """Reloads changed files, and returns whether the files are the same as at the previous poll.

        Unless a reload is `requested`, a change waits for the next poll, since a write may be in progress.
        """
        digests = await asyncio.to_thread(self._digest_sources)
        is_stable, self._polled = digests == self._polled, digests
        # A changed source is reloaded even if it changes back, because a sender may first have read it in between.
        self._loaded = {source: digest for source, digest in self._loaded.items() if digest == digests.get(source)}
        if requested or is_stable:
            changed = {source: digest for source, digest in digests.items() if source not in self._loaded}
            if requested or not changed:
                self._errors.clear()
            if _ENDPOINTS in changed:
                await self._reload(self._endpoint_ca_file, {_ENDPOINTS: changed.pop(_ENDPOINTS)})
            if changed:
                await self._reload(None, changed)
        return is_stable

    def check_new_settings(self, destinations: Iterable[Destination], in_use: Iterable[Destination]) -> None:
        """Raises ConfigError if a destination's TLS settings are new, and would be loaded with incomplete CAs."""
        known = {destination.tls for destination in in_use}
        for destination in destinations:
            if destination.tls in known or not destination.url.lower().startswith("https:"):
                continue
            known.add(destination.tls)
            file = destination.tls.ca_file
            if error := _truncation_error(file) if file else self._errors.get(None):
                raise ConfigError(f"destinations.{destination.name}.tls: {error}")

    async def _reload(self, ca_file: str | None, changed: dict[str, bytes]) -> None:
        try:
            await asyncio.to_thread(self._validate, list(changed))
            for sender in self._senders:
                # A destination's own `tls.ca_file` belongs to the configuration reload, even if it is the same file.
                if ca_file is None or sender is self._senders.endpoints:
                    await sender.reload_ca_certificates(ca_file)
        except ConfigError as error:
            if self._errors.get(ca_file) != str(error):
                advice = "the previous CA certificates stay in use"
                event(logging.ERROR, "ca_certificates_refused", why=str(error), advice=advice)
            self._errors[ca_file] = str(error)
            return
        self._loaded |= changed
        self._errors.pop(ca_file, None)
        event(logging.INFO, "ca_certificates_read", changed=sorted(changed))

    def _validate(self, sources: list[str]) -> None:
        """Raises ConfigError if a source is unusable. OpenSSL would silently load an empty default trust store."""
        for source in sources:
            if error := self._directory_error() if source == _DIRECTORY else _bundle_error(self._bundles[source]):
                raise ConfigError(f"{source}: {error}")

    def _directory_error(self) -> str | None:
        valid = _valid_directory_files()
        # Deleting a file removes its CA. A file that was never valid provides no CA that could be lost.
        if damaged := sorted(filter(os.path.exists, self._valid_directory_files - valid)):
            return f"{damaged[0]} is no longer a valid certificate"
        if not valid:
            return "no CA certificates found"
        self._valid_directory_files = valid
        return None

    def _digest_sources(self) -> dict[str, bytes]:
        digests = {source: digest_files([file]) for source, file in self._bundles.items()}
        return digests | {_DIRECTORY: _digest_metadata(ca_directory_files())}


def _valid_directory_files() -> set[str]:
    return load_ca_directory(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))


def _bundle_error(file: str) -> str | None:
    tls = Tls(ca_file=file)
    try:
        tls_context(tls)
    except OSError as error:
        return describe_tls_error(tls, error)
    return _truncation_error(file)


def _truncation_error(file: str) -> str | None:
    return f"{file} is truncated: it ends in a -----BEGIN line" if ends_in_begin_line(file_content(file)) else None


def _digest_metadata(files: list[str]) -> bytes:
    """Like `digest_files`, but does not read the files, which are too many for every poll."""
    digest = hashlib.sha256()
    for file in sorted(files):
        with contextlib.suppress(OSError):
            stat = os.stat(file)  # noqa: PTH116 - several times faster than pathlib
            digest.update(repr((file, stat.st_ino, stat.st_size, stat.st_ctime_ns)).encode())
    return digest.digest()
