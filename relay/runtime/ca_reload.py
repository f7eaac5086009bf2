"""Reloads the CA certificates that no destination names: `endpoints.tls.ca_file` and the default trust store.

This is independent of the configuration reload, so an error in one does not hold back the other. libpq, the cloud SDKs
and the OTLP exporter for HTTP need no reload, because they read their CA certificates for each new connection.
"""

import asyncio
import contextlib
import hashlib
import logging
import os

from relay.config.changes import digest_files
from relay.errors import ConfigError
from relay.http.tls_context import describe_tls_error, tls_context
from relay.identity.ca_certificates import default_ca_files
from relay.model.destination import Tls
from relay.runtime.senders import Senders
from relay.telemetry import event

_ENDPOINTS = "endpoints.tls.ca_file"


class CaReloader:
    """Keeps the CA certificates of `senders` in sync with the files. Create it before the first request."""

    def __init__(self, senders: Senders, endpoint_ca_file: str | None) -> None:
        self._senders = senders
        self._endpoint_ca_file = endpoint_ca_file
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
        event(logging.INFO, "ca_certificates_read", changed=sorted(changed))

    def _validate(self, sources: list[str]) -> None:
        """Raises ConfigError if a source is unusable. OpenSSL would silently load an empty default trust store."""
        files = self._files()
        for source in sources:
            if not files.get(source):
                raise ConfigError(f"{source}: no CA certificates found")
            if source == "SSL_CERT_DIR":  # OpenSSL reads each file only on demand, so an invalid one harms no other
                continue
            tls = Tls(ca_file=files[source][0])
            try:
                tls_context(tls)
            except OSError as error:
                raise ConfigError(f"{source}: {describe_tls_error(tls, error)}") from None

    def _files(self) -> dict[str, list[str]]:
        return default_ca_files() | ({_ENDPOINTS: [self._endpoint_ca_file]} if self._endpoint_ca_file else {})

    def _digest_sources(self) -> dict[str, bytes]:
        return {
            source: _digest_metadata(files) if source == "SSL_CERT_DIR" else digest_files(files)
            for source, files in self._files().items()
        }


def _digest_metadata(files: list[str]) -> bytes:
    """Like `digest_files`, but does not read the files, which are too many for every poll."""
    digest = hashlib.sha256()
    for file in sorted(files):
        with contextlib.suppress(OSError):
            stat = os.stat(file)  # noqa: PTH116 - several times faster than pathlib
            digest.update(repr((file, stat.st_ino, stat.st_size, stat.st_ctime_ns)).encode())
    return digest.digest()
