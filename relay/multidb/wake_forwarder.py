"""Sends wake requests on behalf of a process that cannot deliver jobs: a stopping replica, or `relay portal`."""

import asyncio
import logging
import math
import time

from relay.config import Settings
from relay.multidb.wake_client import MAX_CONCURRENT_WAKES, WakeClient
from relay.telemetry import event

_CLOSE_TIMEOUT_S = 1.0
_WARN_EVERY_S = 60.0


class WakeForwarder:
    """Sends wake requests to `web.wake_url` in the background; without that setting it does nothing.

    Raises ConfigError if the token cannot be used.
    """

    def __init__(self, settings: Settings) -> None:
        address = settings.resolved_wake_address()
        self._client = WakeClient(address) if address else None
        self._waiting: dict[str, None] = {}
        self._workers: set[asyncio.Task[None]] = set()
        self._warned_s = -math.inf

    def forward(self, name: str) -> None:
        """Sends a wake request for a database in the background. In single-database mode, `name` is "".

        Calls for the same name are merged only until the request starts, so every call is followed by a new request.
        """
        if self._client is None or name in self._waiting:
            return
        self._waiting[name] = None
        self._workers = {worker for worker in self._workers if not worker.done()}
        if len(self._workers) < MAX_CONCURRENT_WAKES:
            self._workers.add(asyncio.create_task(self._work(self._client), name="handover"))

    async def close(self) -> None:
        """Waits up to 1 s for pending requests, then cancels them. Later calls to `forward` do nothing."""
        client, self._client = self._client, None
        if client is None:
            return
        try:
            if self._workers:
                await asyncio.wait(self._workers, timeout=_CLOSE_TIMEOUT_S)
        finally:
            if canceled := [worker for worker in self._workers if worker.cancel()]:
                unsent = len(canceled) + len(self._waiting)
                self._warn(
                    "",
                    f"the process is shutting down and has cancelled the wake requests for {unsent:,} of its databases",
                )
                await asyncio.wait(canceled)
            client.close()

    async def _work(self, client: WakeClient) -> None:
        while self._waiting:
            name = next(iter(self._waiting))
            del self._waiting[name]
            if failure := await client.wake(name):
                self._warn(name, failure.reason)

    def _warn(self, name: str, reason: str) -> None:
        """Logs a failed wake request, at most once a minute: one cause usually fails the requests for all databases."""
        if time.monotonic() - self._warned_s >= _WARN_EVERY_S:
            self._warned_s = time.monotonic()
            event(logging.WARNING, "wake_failed", database=name, why=reason)
