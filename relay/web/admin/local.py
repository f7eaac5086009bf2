"""What only the answering replica knows: its circuit breakers, and its attempts in each minute of the last hour.

The API's deprecated keys have these values. outbox.traffic cannot replace them: it has the sum of all replicas, which a
program that asks each replica would count several times. With several databases, no attempts are counted here.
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

# By destination: the attempts that delivered, those that failed, and then the histogram of their durations.
_Counts = dict[str, list[int]]


@dataclass(frozen=True, slots=True)
class Minute:
    """The attempts of one replica, `ago` minutes before the current one. Percentiles are None without attempts."""

    ago: int
    delivered: int
    failed: int
    p50_s: float | None
    p95_s: float | None


class LocalState:
    """Reads the replica's counts. A minute keeps only the destinations that had attempts in it."""

    def __init__(self, tally: Counters, slots: Callable[[], Iterable[SlotStats]]) -> None:
        self._tally = tally
        self._slots = slots
        self._ended: deque[_Counts] = deque([{}] * (MINUTES - 1), maxlen=MINUTES - 1)
        self._at_start_of_minute: _Counts = {}

    @contextlib.asynccontextmanager
    async def recording(self) -> AsyncIterator[None]:
        """Ends a minute every 60 s while the context is open."""

        async def record() -> None:
            while True:
                await asyncio.sleep(60)
                self.end_minute()

        async with background_task(record(), "minutes"):
            yield

    def end_minute(self) -> None:
        """Begins a new minute, and forgets the oldest one."""
        self._ended.append(self._current())
        self._at_start_of_minute = self._totals()

    def breakers(self) -> dict[str, str]:
        """Returns the state of the circuit breaker for each destination that this replica sends to."""
        return {each.destination: each.breaker_state for each in self._slots()}

    def minutes(self, destination: str | None) -> list[Minute]:
        """Returns the last hour, oldest minute first, for one destination or for all together."""
        found = []
        for ago, minute in zip(reversed(range(MINUTES)), self._hour(), strict=True):
            rows = minute.values() if destination is None else [minute.get(destination, [])]
            delivered, failed, *durations = map(sum, zip_longest([0, 0], *rows, fillvalue=0))
            found.append(Minute(ago, delivered, failed, percentile(durations, 0.5), percentile(durations, 0.95)))
        return found

    def success_ratios(self) -> dict[str, float]:
        """Returns the share of attempts that delivered, for each destination with attempts in the last hour."""
        delivered, attempts = Counter[str](), Counter[str]()
        for minute in self._hour():
            for name, (succeeded, failed, *_durations) in minute.items():
                delivered[name] += succeeded
                attempts[name] += succeeded + failed
        return {name: delivered[name] / count for name, count in attempts.items() if count}

    def _hour(self) -> list[_Counts]:
        return [*self._ended, self._current()]

    def _current(self) -> _Counts:
        added = {
            name: [now - then for now, then in zip_longest(totals, self._at_start_of_minute.get(name, ()), fillvalue=0)]
            for name, totals in self._totals().items()
        }
        return {name: counts for name, counts in added.items() if any(counts)}

    def _totals(self) -> _Counts:
        return {
            name: [each.delivered, sum(each.failed.values()), *each.attempt_s.counts]
            for name, each in self._tally.by_destination.items()
        }
