"""Runs the batches of query captures, which turn the application's changes into jobs. Any replica can run any batch."""

import asyncio
import logging
import math
import time
from collections.abc import Callable
from typing import NamedTuple

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import DATABASE_ERRORS, raise_if_cancelled
from relay.database.connection.pool import Database
from relay.rules.cooldown import Cooldown
from relay.telemetry import event

# The triggers send no NOTIFY, so the poll interval decides the latency. It also batches the changes of a busy table.
_POLL_S = 0.075
# The poll interval after `_QUIET_AFTER_S` without work.
_QUIET_POLL_S, _QUIET_AFTER_S = 0.5, 60.0
# How often a poll also looks for migrations that have changed documents.
_CATALOG_POLL_S = 5.0
# The pause is at least this multiple of the poll's duration, which grows with dead tuples while vacuum is held back.
_COOLDOWN_FACTOR = 8
#: The longest delay before a connected replica retries a failed batch.
MAX_RETRY_S = 10.0
# The pause after an error that the database could not record, and for which it therefore has no backoff.
_ERROR_PAUSE_S = 1.0
# A batch delays the application's migrations while it reads, so its timeout is this fraction of `statement_timeout_s`.
# A timeout below the minimum is not reduced.
_TIMEOUT_FRACTION, _MIN_TIMEOUT_S = 1 / 6, 5.0


class _Work(NamedTuple):
    """A capture's waiting changes, or else its comparisons and snapshots."""

    name: str
    is_scan: bool


class CaptureLoop:
    """The "captures" loop. It runs no query unless `has_captures` returns true, which the heartbeat determines.

    Its step only polls. Batches run in their own tasks and use at most half of the pool, so a slow query delays neither
    deliveries nor another capture. `wake` must trigger the next step, and `on_jobs` is called after jobs are inserted.
    """

    def __init__(
        self,
        database: Database,
        section: DatabaseSection,
        *,
        has_captures: Callable[[], bool],
        wake: Callable[[], None],
        on_jobs: Callable[[], None],
    ) -> None:
        self._database = database
        self._max_batches = section.pool_size // 2
        limit_s = section.statement_timeout_s
        self._timeout_ms = round(1000 * min(limit_s, max(_MIN_TIMEOUT_S, _TIMEOUT_FRACTION * limit_s)))
        self._has_captures, self._wake, self._on_jobs = has_captures, wake, on_jobs
        self._batches: dict[str, asyncio.Task[None]] = {}
        self._next_batch_s: dict[_Work, float] = {}
        self._logged_errors: dict[_Work, str] = {}
        self._active_s = time.monotonic()
        self._next_catalog_poll_s = -math.inf
        self._cooldown = Cooldown()
        self._is_stopped = False

    async def step(self) -> float:
        """Starts the batches that are due; returns the seconds until the next step."""
        for name in [name for name, task in self._batches.items() if task.done()]:
            self._batches.pop(name).result()  # lets the loop report a bug
        if not self._has_captures():
            return math.inf
        began_s = time.monotonic()
        if checks_catalog := began_s >= self._next_catalog_poll_s:
            self._next_catalog_poll_s = began_s + _CATALOG_POLL_S
        parameters = {"max_capture_retry_s": MAX_RETRY_S, "checks_catalog": checks_catalog}
        rows = await self._database.fetch("capture_poll", parameters)
        now_s = time.monotonic()
        # The work that has waited longest goes first, so a capture's changes and scans take turns.
        for next_s, work in sorted((self._next_batch_s.get(work, -math.inf), work) for work in map(_Work._make, rows)):
            self._active_s = now_s
            has_room = len(self._batches) < self._max_batches and not self._is_stopped
            if has_room and next_s <= now_s and work.name not in self._batches:
                task = self._batches[work.name] = asyncio.create_task(self._run(work, began_s), name="capture batch")
                task.add_done_callback(lambda _: self._wake())
        interval_s = _POLL_S if now_s - self._active_s < _QUIET_AFTER_S else _QUIET_POLL_S
        return max(interval_s, self._cooldown.scaled_pause_s(_COOLDOWN_FACTOR, now_s - began_s))

    def stop(self) -> list[asyncio.Task[None]]:
        """Starts no more batches, and returns the running ones. Canceling a batch loses nothing."""
        self._is_stopped = True
        return list(self._batches.values())

    async def _run(self, work: _Work, polled_s: float) -> None:
        self._next_batch_s[work] = polled_s + _POLL_S
        try:
            _, [(outcome, jobs)] = await self._database.transact(
                ("capture_timeout", {"timeout_ms": self._timeout_ms}), ("capture_batch", work._asdict())
            )
            if outcome == "failed":
                [(why,)] = await self._database.fetch("capture_error", work._asdict())
                self._report(work, why)
        except DATABASE_ERRORS as error:
            # The user's query can cause almost any error, so only the poll decides whether the database is unavailable.
            raise_if_cancelled()
            self._next_batch_s[work] = time.monotonic() + _ERROR_PAUSE_S
            self._report(work, str(error).partition("\n")[0] or type(error).__name__)
            return
        if jobs:
            self._on_jobs()
        if outcome == "done":
            self._logged_errors.pop(work, None)
            if work.is_scan:
                self._next_batch_s[work] = time.monotonic()

    def _report(self, work: _Work, why: str | None) -> None:
        if why and why != self._logged_errors.get(work):
            self._logged_errors[work] = why
            advice = "the changes are kept and retried; `relay capture` shows whether the error persists"
            event(logging.WARNING, "capture_failed", capture=work.name, why=why, advice=advice)
