"""The two sizes of a run, the limits of its figures, and the release that it compares with."""

from dataclasses import dataclass

from benchmarks.tenants.figures import Limit

#: The last release that serves one database only.
BEFORE = "2124482b"
#: `max_in_flight` of each destination.
SLOTS = 64

RATIOS = {
    "deliveries": Limit(0.5, "/s", at_least=True),
    "cpu": Limit(0.95, "/s", at_least=True),
    "quiet": Limit(3, "ms"),
    "silent": Limit(2, "ms"),
}
#: Beside silent databases, a p99 up to this holds whatever its ratio is.
SILENT_WITHIN_MS = 300
COUNTS = {
    "in_flight": Limit(SLOTS, ""),
    "connections": Limit(3, ""),
    "memory": Limit(250, "MiB"),
}


@dataclass(frozen=True)
class Plan:
    """A rate is measured with `jobs` in each turn, and a latency for `turn_s`. One database drains `backlog` jobs.

    On a `noisy` machine the ratios are only printed.
    """

    databases: int
    jobs: int
    backlog: int
    turns: int
    turn_s: float
    noisy: bool


FULL = Plan(databases=32, jobs=48_000, backlog=500_000, turns=5, turn_s=6, noisy=False)
QUICK = Plan(databases=8, jobs=4_000, backlog=40_000, turns=3, turn_s=1, noisy=True)
