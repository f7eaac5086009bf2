"""When a database that may sleep is visited, what wakes it without a due job, and how long it stays awake."""

import hashlib
import math
import re
from collections.abc import Iterable, Sequence

from relay.model.destination import Destination
from relay.model.multidb import VisitRow

_LONGEST_MAINTENANCE_INTERVAL_S = 3_600.0
# Replicas visit a database within this many seconds of each other, and within a tenth of the interval.
_SPREAD_S = 5.0
# A visit that comes this much before a regular one replaces it, since a timer may be early.
_EARLY_S = 0.05
# 2**32 divided by the golden ratio.
_GOLDEN = 0x9E3779B9
# While others wait for its permit, a database falls asleep after an idle time between these two bounds.
_YIELD_S, _LONGEST_YIELD_S = 0.5, 3.0


class Activity:
    """When a database last had work, and how steadily. The record is kept through a short sleep."""

    def __init__(self, sleep_after_s: float) -> None:
        self.sleep_after_s = sleep_after_s
        self._first_s = self._last_s = -math.inf

    def record(self, at_s: float) -> None:
        """Records that the database had work at this time."""
        if at_s - self._last_s > _LONGEST_YIELD_S:
            self._first_s = at_s
        self._last_s = max(self._last_s, at_s)

    def idle_s(self, now_s: float) -> float:
        """The seconds since it last had work."""
        return now_s - self._last_s

    def is_idle(self, now_s: float, *, has_waiters: bool) -> bool:
        """Whether the database may fall asleep. `wanted` says that other databases wait for its permit.

        A database with steady work keeps its permit through short pauses, since it would have to wake again at once.
        """
        yield_s = min(_LONGEST_YIELD_S, _YIELD_S + self._last_s - self._first_s) if has_waiters else math.inf
        return now_s - self._last_s >= min(self.sleep_after_s, yield_s)


def next_visit_in_s(name: str, epoch_s: float, *, every_s: float, lag: float) -> float:
    """The seconds until the next regular visit, at most `every_s`. `lag`, from 0 to 1, tells replicas apart.

    The name spreads the databases over the interval. All replicas come at about the same time, so that a serverless
    database has one long rest, and the later ones mostly find that the first has done the work.
    """
    phase_s = _phase(name) * every_s + lag * min(_SPREAD_S, every_s / 10)
    in_s = every_s - (epoch_s - phase_s) % every_s
    return in_s if in_s > _EARLY_S else every_s


def _phase(name: str) -> float:
    """Maps a name to a number from 0 to 1. Fibonacci hashing of its digits puts numbered names at even distances."""
    stem, digits = re.sub(r"[0-9]+", "#", name), re.sub(r"[^0-9]", "", name)
    start = int.from_bytes(hashlib.sha256(stem.encode()).digest())
    return (start + int(digits or 0) * _GOLDEN) % 2**32 / 2**32


def maintenance_interval_s(ages_s: Iterable[float | None]) -> float:
    """How often maintenance must run, if rows are deleted or ended at these ages."""
    return min([_LONGEST_MAINTENANCE_INTERVAL_S, *filter(None, ages_s)])


def needs_sync(found: VisitRow, destinations: Sequence[Destination], *, endpoints: bool, generation: int) -> bool:
    """Whether `relay sync` has missed the database, so that its new jobs are not routed as they should be."""
    if generation > found.generation:
        return endpoints or bool(destinations)
    if endpoints:
        return not found.has_catalog and generation == found.generation
    return not (found.subscribed or found.has_catalog or found.generation) and any(d.topics for d in destinations)
