"""Timing rules for sleeping databases: when to check for work (visit), when to wake, and when to sleep again."""

import hashlib
import math
import re
from collections.abc import Iterable, Sequence

from relay.model.destination import Destination
from relay.model.multidb import VisitRow

_MAX_MAINTENANCE_INTERVAL_S = 3_600.0
# All replicas check a sleeping database within this many seconds of each other, or within a tenth of the check interval
# if that is less.
_SPREAD_S = 5.0
# A visit up to this long before its scheduled time counts as the scheduled visit, because timers can fire early.
_TIMER_SLACK_S = 0.05
# The Fibonacci hashing multiplier: 2**32 divided by the golden ratio.
_GOLDEN = 0x9E3779B9
# Bounds on how long an idle database stays awake while other databases are waiting to wake.
_MIN_YIELD_S, _MAX_YIELD_S = 0.5, 3.0


class Activity:
    """Tracks when a database last had work, and how long it has had steady work. A short sleep does not reset this."""

    def __init__(self, sleep_after_s: float) -> None:
        self.sleep_after_s = sleep_after_s
        self._first_s = self._last_s = -math.inf

    def record(self, at_s: float) -> None:
        """Records that the database had work at this time."""
        if at_s - self._last_s > _MAX_YIELD_S:
            self._first_s = at_s
        self._last_s = max(self._last_s, at_s)

    def idle_s(self, now_s: float) -> float:
        """Returns the seconds since the database last had work."""
        return now_s - self._last_s

    def is_idle(self, now_s: float, *, has_waiters: bool) -> bool:
        """Whether the database may go to sleep. `has_waiters` is true if other databases are waiting to wake.

        A database with steady work stays awake through short gaps, because it would have to wake again immediately.
        """
        yield_s = min(_MAX_YIELD_S, _MIN_YIELD_S + self._last_s - self._first_s) if has_waiters else math.inf
        return now_s - self._last_s >= min(self.sleep_after_s, yield_s)


def next_visit_in_s(name: str, epoch_s: float, *, every_s: float, lag: float) -> float:
    """Returns the seconds until the next regular visit, at most `every_s`. `lag` is a per-replica offset from 0 to 1.

    A hash of `name` spreads the databases over the interval. All replicas visit a database at about the same time, so a
    serverless database gets one long idle period, and the later replicas usually find the work already done.
    """
    phase_s = _phase(name) * every_s + lag * min(_SPREAD_S, every_s / 10)
    in_s = every_s - (epoch_s - phase_s) % every_s
    return in_s if in_s > _TIMER_SLACK_S else every_s


def _phase(name: str) -> float:
    """Hashes a name to a number from 0 to 1. Fibonacci hashing spaces names such as db1, db2 and db3 evenly."""
    stem, digits = re.sub(r"[0-9]+", "#", name), re.sub(r"[^0-9]", "", name)
    start = int.from_bytes(hashlib.sha256(stem.encode()).digest())
    return (start + int(digits or 0) * _GOLDEN) % 2**32 / 2**32


def maintenance_interval_s(ages_s: Iterable[float | None]) -> float:
    """Returns how often maintenance must run: the shortest of the given retention and expiry ages, at most an hour."""
    return min([_MAX_MAINTENANCE_INTERVAL_S, *filter(None, ages_s)])


def needs_sync(visit: VisitRow, destinations: Sequence[Destination], *, endpoints: bool, generation: int) -> bool:
    """Whether the database has missed a `relay sync`, so that its new jobs would be routed incorrectly."""
    if generation > visit.generation:
        return endpoints or bool(destinations)
    if endpoints:
        return not visit.has_catalog and generation == visit.generation
    return not (visit.subscribed or visit.has_catalog or visit.generation) and any(d.topics for d in destinations)
