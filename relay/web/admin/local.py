"""State local to this replica: its circuit breakers, and its per-minute attempt counts for the last hour.

Only the API's deprecated keys use these values. The table outbox.traffic cannot replace them: it contains totals for
all replicas, so a client that polls every replica and adds the results would overcount. In multi-database mode, no
attempts are counted here.
"""

import asyncio
import contextlib
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass
from itertools import zip_longest

from relay.operator.status.traffic import percentile
from relay.tasks import background_task
from relay.telemetry.counters import Counters
from relay.telemetry.sources import SlotStats

MINUTES = 60

# Maps a destination to [delivered attempts, failed attempts, *duration histogram buckets].
_Counts = dict[str, list[int]]


@dataclass(frozen=True, slots=True)
class Minute:
    """One replica's attempts in one minute, `ago` minutes back. Percentiles are None if there were no attempts."""

    ago: int
    delivered: int
    failed: int
    p50_s: float | None
    p95_s: float | None


class LocalState:
    """Derives per-minute statistics from the replica's counters. Each minute stores only destinations with attempts."""

    def __init__(self, counters: Counters, slots: Callable[[], Iterable[SlotStats]]) -> None:
        self._counters = counters
        self._slots = slots
        self._past_minutes: deque[_Counts] = deque([{}] * (MINUTES - 1), maxlen=MINUTES - 1)
        self._at_start_of_minute: _Counts = {}

    @contextlib.asynccontextmanager
    async def recording(self) -> AsyncIterator[None]:
        """Calls `end_minute` every 60 s in a background task while the context is open."""

        async def record() -> None:
            while True:
                await asyncio.sleep(60)
                self.end_minute()

        async with background_task(record(), "minutes"):
            yield

    def end_minute(self) -> None:
        """Stores the counts of the minute that has just ended, and drops the oldest minute."""
        self._past_minutes.append(self._current_minute())
        self._at_start_of_minute = self._totals()

    def breakers(self) -> dict[str, str]:
        """Returns the state of the circuit breaker for each destination that this replica sends to."""
        return {stats.destination: stats.breaker_state for stats in self._slots()}

    def minutes(self, destination: str | None) -> list[Minute]:
        """Returns the last hour, oldest minute first, for one destination or for all together."""
        minutes = []
        for ago, minute in zip(reversed(range(MINUTES)), self._last_hour(), strict=True):
            rows = minute.values() if destination is None else [minute.get(destination, [])]
            delivered, failed, *durations = map(sum, zip_longest([0, 0], *rows, fillvalue=0))
            minutes.append(Minute(ago, delivered, failed, percentile(durations, 0.5), percentile(durations, 0.95)))
        return minutes

    def success_ratios(self) -> dict[str, float]:
        """Returns the fraction of successful attempts in the last hour, for each destination that had attempts."""
        delivered, attempts = Counter[str](), Counter[str]()
        for minute in self._last_hour():
            for name, (succeeded, failed, *_durations) in minute.items():
                delivered[name] += succeeded
                attempts[name] += succeeded + failed
        return {name: delivered[name] / count for name, count in attempts.items() if count}

    def _last_hour(self) -> list[_Counts]:
        return [*self._past_minutes, self._current_minute()]

    def _current_minute(self) -> _Counts:
        added = {
            name: [now - then for now, then in zip_longest(totals, self._at_start_of_minute.get(name, ()), fillvalue=0)]
            for name, totals in self._totals().items()
        }
        return {name: counts for name, counts in added.items() if any(counts)}

    def _totals(self) -> _Counts:
        return {
            name: [counters.delivered, sum(counters.failed.values()), *counters.attempt_s.counts]
            for name, counters in self._counters.by_destination.items()
        }
