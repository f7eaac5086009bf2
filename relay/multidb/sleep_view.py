"""What the dashboard knows about a database that sleeps, without connecting to it."""

import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from relay.model.multidb import CachedFindings, SleepState
from relay.telemetry.counters import Gauge
from relay.text.times import format_duration


@dataclass(frozen=True, slots=True)
class SleepView:
    """The dashboard's access to a replica whose databases sleep.

    `rest`, `gauges`, `cached_findings` and `wake` take the name of a database, which is "" for a single one.
    """

    sleep_state: Callable[[str], SleepState | None]
    #: Returns the last sample. It leaves out those of the `configured` destinations that have no jobs.
    gauges: Callable[[str], Sequence[Gauge]]
    cached_findings: Callable[[str], CachedFindings]
    wake: Callable[[str], object]
    configured: Collection[str]
    #: Returns the cap of a sample's counts, given the number of destinations.
    cap_per_destination: Callable[[int], int]


@dataclass(frozen=True, slots=True)
class Resting:
    """The seconds since the answering replica last saw a sleeping database (None: never), and until its next visit."""

    seen_age_s: float | None
    next_visit_s: float

    @property
    def visits(self) -> str:
        """The last and the next visit in words: "last seen … ago, next visit in …"."""
        seen = "not seen yet" if self.seen_age_s is None else f"last seen {format_duration(self.seen_age_s)} ago"
        return f"{seen}, next visit {f'in {format_duration(self.next_visit_s)}' if self.next_visit_s >= 1 else 'now'}"


def visit_times(sleeper: SleepView | None, name: str) -> Resting | None:
    """Returns when a sleeping database was last visited and will be next; None if it does not sleep."""
    if sleeper is None or (rest := sleeper.sleep_state(name)) is None or not rest.asleep:
        return None
    return Resting(rest.seen_age_s if math.isfinite(rest.seen_age_s) else None, max(0.0, rest.next_visit_s))
