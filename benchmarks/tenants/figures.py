"""The figures of a run, and their limits."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass

from relay.rules.connection_budget import MOST


@dataclass(frozen=True)
class Limit:
    """The `bound` of a ratio. A noisy machine may add `noise` to the case, in its `unit`."""

    bound: float
    unit: str
    at_least: bool = False
    noise: float = 0.0


LIMITS = {
    "insert": Limit(1.5, "µs"),
    "deliveries": Limit(0.25, "/s", at_least=True),
    "hosts": Limit(2, "ms"),
    "quiet_tenant_p99": Limit(3, "ms", noise=50),
    "quiet_destination_p99": Limit(2, "ms", noise=50),
    "start": Limit(3, "s"),
    "status": Limit(3, "s"),
    "scrape": Limit(3, "ms", noise=20),
    "idle_statements": Limit(3, "/min"),
}
MEMORY = Limit(250, "MiB")


def most_mib_for_hosts(hosts: int) -> float:
    """What docs/deploy/sizing.md allows for the process, and for a TLS connection and a session with each host."""
    return 100 + min(hosts, MOST // 2) * 80 / 1024


@dataclass(frozen=True)
class Figure:
    """The case, its baseline, and their ratio."""

    name: str
    case: float
    baseline: float
    ratio: float

    def holds(self, *, noisy: bool) -> bool:
        """Whether it keeps its limit."""
        limit = LIMITS[self.name]
        if limit.at_least:
            return self.ratio >= limit.bound
        return self.ratio <= limit.bound or (noisy and self.case <= self.baseline + limit.noise)

    def __str__(self) -> str:
        limit = LIMITS[self.name]
        measured = f"{self.case:10.2f}{self.baseline:10.2f} {limit.unit:5}"
        return f"{self.name:22}{measured}{self.ratio:6.2f}"


HEADING = f"{'':22}{'case':>10}{'baseline':>10}{'ratio':>12}"


def of_turns(name: str, turns: Sequence[tuple[float, float]]) -> Figure:
    """The medians of pairs of case and baseline. The ratio is taken in each turn, since the machine's speed varies."""
    case, baseline = map(statistics.median, zip(*turns, strict=True))
    return Figure(name, case, baseline, statistics.median(ours / other for ours, other in turns))
