"""Gives the dashboard a replica's cached data about sleeping databases, so that pages need not connect to them."""

import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from relay.model.multidb import CachedFindings, SleepState
from relay.telemetry.counters import Gauge
from relay.text.times import format_duration


@dataclass(frozen=True, slots=True)
class SleepView:
    """The callbacks through which the dashboard reads a replica's cached data and wakes a database.

    `sleep_state`, `gauges`, `cached_findings` and `wake` take a database name, which is "" in single-database mode.
    """

    sleep_state: Callable[[str], SleepState | None]
    #: Returns the latest gauge values. Destinations in `configured` that have no jobs are omitted.
    gauges: Callable[[str], Sequence[Gauge]]
    cached_findings: Callable[[str], CachedFindings]
    wake: Callable[[str], object]
    configured: Collection[str]


@dataclass(frozen=True, slots=True)
class Resting:
    """The seconds since this replica last checked a sleeping database (null if never), and until its next check."""

    seen_age_s: float | None
    next_visit_s: float

    @property
    def visits(self) -> str:
        """The last and next check for work in words: "last seen … ago, next check in …"."""
        seen = "not seen yet" if self.seen_age_s is None else f"last seen {format_duration(self.seen_age_s)} ago"
        return f"{seen}, next check {f'in {format_duration(self.next_visit_s)}' if self.next_visit_s >= 1 else 'now'}"


def visit_times(sleep_view: SleepView | None, name: str) -> Resting | None:
    """Returns the times of a sleeping database's last and next check for work; None if it is not asleep."""
    if sleep_view is None or (state := sleep_view.sleep_state(name)) is None or not state.asleep:
        return None
    return Resting(state.seen_age_s if math.isfinite(state.seen_age_s) else None, max(0.0, state.next_visit_s))
