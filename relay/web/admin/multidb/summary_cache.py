"""Caches each database's summary, so that the overview loads quickly even with hundreds of databases."""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace

from relay.config.sections import DatabaseSection
from relay.database.connection.errors import PRIVILEGE_ERRORS, SCHEMA_ERRORS, UNAVAILABLE_ERRORS
from relay.errors import RelayError
from relay.multidb.directory import Directory
from relay.multidb.fan_out import FanOut, Outcome
from relay.tasks import cancel
from relay.telemetry import event
from relay.web.admin.multidb.summary import DatabaseSummary, sort_by_state, summarize_outcome, summarize_unavailable

# Reading summaries competes with deliveries for the event loop. The pause between refresh rounds is therefore 1 s for
# every 10 databases, regardless of how many browsers request the page.
_READS_PER_S = 10
# A cached summary is evicted once its refresh has been overdue for this long.
_STALE_S = 60.0

Read = Callable[[DatabaseSection], Awaitable[DatabaseSummary]]


class SummaryCache:
    """Refreshes summaries on demand, in rounds that read every database. Only one round runs at a time."""

    def __init__(self, directory: Directory, read: Read, wait_s: float) -> None:
        self._directory = directory
        self._read = read
        self._wait_s = wait_s
        self._entries: dict[str, tuple[float, DatabaseSummary]] = {}
        self._round: asyncio.Task[object] | None = None
        self._pending: set[str] = set()
        self._round_began_s = self._last_result_s = -math.inf

    async def summaries(self, known: Mapping[str, DatabaseSummary] | None = None) -> list[DatabaseSummary]:
        """Returns every database's summary, unhealthy ones first.

        Waits at most `wait_s`, and caches results that arrive after that for the next call. The summaries in `known`
        are returned as they are, and their databases are not read.
        """
        known, now_s = known or {}, time.monotonic()
        members = {name: section for name, section in self._directory.members.items() if name not in known}
        pause_s = len(members) // _READS_PER_S
        overdue_s = 2 * pause_s + self._wait_s
        self._entries = {
            name: entry
            for name, entry in self._entries.items()
            if name not in known and now_s - entry[0] < overdue_s + _STALE_S
        }
        has_all = members.keys() <= self._entries.keys()
        if self._round is None or (self._round.done() and (not has_all or now_s >= self._last_result_s + pause_s)):
            self._round_began_s, self._pending = now_s, set(members)
            self._round = asyncio.create_task(
                FanOut(members, self._read_catching_bugs, on_outcome=self._store).run(), name="survey"
            )
        # If every database has a cached summary to fall back on, count `wait_s` from the start of the refresh, not from
        # now.
        await asyncio.wait([self._round], timeout=self._wait_s - (now_s - self._round_began_s if has_all else 0))
        return sort_by_state([*known.values(), *(self._cached_summary(name, overdue_s) for name in members)])

    async def clear(self) -> None:
        """Cancels the running round, and empties the cache."""
        task, self._round, self._entries = self._round, None, {}
        if task is not None:
            await cancel([task])

    async def _read_catching_bugs(self, section: DatabaseSection) -> DatabaseSummary:
        try:
            return await self._read(section)
        except (RelayError, *UNAVAILABLE_ERRORS, *SCHEMA_ERRORS, *PRIVILEGE_ERRORS):
            raise
        except Exception as bug:  # noqa: BLE001 - a bug must fail only this database's row, not the round
            event(logging.ERROR, "page_crashed", database=section.name, exc_info=bug)
            return summarize_unavailable(
                section.name, f"{type(bug).__name__} in the relay; see its log for the traceback"
            )

    def _store(self, name: str, outcome: Outcome[DatabaseSummary]) -> None:
        self._last_result_s = time.monotonic()
        self._entries[name] = self._last_result_s, summarize_outcome(name, outcome)
        self._pending.discard(name)

    def _cached_summary(self, name: str, overdue_s: float) -> DatabaseSummary:
        if name not in self._entries:
            return DatabaseSummary(name, "awaited")
        at_s, summary = self._entries[name]
        age_s = time.monotonic() - at_s
        # A database that has stopped responding keeps its last counts, but must not appear healthy.
        is_overdue = name in self._pending and age_s >= overdue_s and summary.state != "unavailable"
        return replace(summary, age_s=age_s, state="awaited" if is_overdue else summary.state)
