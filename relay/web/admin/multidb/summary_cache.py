"""Keeps the last summary of each database, so that a page about hundreds of them answers in time."""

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

# Reading a database takes time of the event loop, which deliveries need. So the pause between two rounds is a second
# for each so many databases, however many browsers refresh the page.
_READS_PER_S = 10
# An answer is forgotten when it has been overdue for so long.
_STALE_S = 60.0

Read = Callable[[DatabaseSection], Awaitable[DatabaseSummary]]


class SummaryCache:
    """Reads all databases in rounds, one round at a time, and only when it is asked."""

    def __init__(self, directory: Directory, read: Read, wait_s: float) -> None:
        self._directory = directory
        self._read = read
        self._wait_s = wait_s
        self._last: dict[str, tuple[float, DatabaseSummary]] = {}
        self._round: asyncio.Task[object] | None = None
        self._unanswered: set[str] = set()
        self._began_s = self._answered_s = -math.inf

    async def summaries(self, known: Mapping[str, DatabaseSummary] | None = None) -> list[DatabaseSummary]:
        """Returns all databases, troubled ones first, within `wait_s`. A later call has what arrives after that.

        Those that are `known` are not asked.
        """
        known, now_s = known or {}, time.monotonic()
        members = {name: each for name, each in self._directory.members.items() if name not in known}
        pause_s = len(members) // _READS_PER_S
        overdue_s = 2 * pause_s + self._wait_s
        self._last = {
            name: last
            for name, last in self._last.items()
            if name not in known and now_s - last[0] < overdue_s + _STALE_S
        }
        has_all = members.keys() <= self._last.keys()
        if self._round is None or (self._round.done() and (not has_all or now_s >= self._answered_s + pause_s)):
            self._began_s, self._unanswered = now_s, set(members)
            self._round = asyncio.create_task(
                FanOut(members, self._guarded, on_outcome=self._keep).run(), name="survey"
            )
        # A request that finds an answer of each database waits no longer than the one that began the round.
        await asyncio.wait([self._round], timeout=self._wait_s - (now_s - self._began_s if has_all else 0))
        return sort_by_state([*known.values(), *(self._shown(name, overdue_s) for name in members)])

    async def clear(self) -> None:
        """Ends the round, and drops all answers."""
        ending, self._round, self._last = self._round, None, {}
        if ending is not None:
            await cancel([ending])

    async def _guarded(self, section: DatabaseSection) -> DatabaseSummary:
        try:
            return await self._read(section)
        except (RelayError, *UNAVAILABLE_ERRORS, *SCHEMA_ERRORS, *PRIVILEGE_ERRORS):
            raise
        except Exception as bug:  # noqa: BLE001 - a bug fails one row, and not the round
            event(logging.ERROR, "page_crashed", database=section.name, exc_info=bug)
            return summarize_unavailable(
                section.name, f"{type(bug).__name__} in the relay; see its log for the traceback"
            )

    def _keep(self, name: str, outcome: Outcome[DatabaseSummary]) -> None:
        self._answered_s = time.monotonic()
        self._last[name] = self._answered_s, summarize_outcome(name, outcome)
        self._unanswered.discard(name)

    def _shown(self, name: str, overdue_s: float) -> DatabaseSummary:
        if name not in self._last:
            return DatabaseSummary(name, "awaited")
        at_s, found = self._last[name]
        age_s = time.monotonic() - at_s
        # A database that has just gone silent keeps its last counts, but must not look well.
        is_overdue = name in self._unanswered and age_s >= overdue_s and found.state != "unavailable"
        return replace(found, age_s=age_s, state="awaited" if is_overdue else found.state)
