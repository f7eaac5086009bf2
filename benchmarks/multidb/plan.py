"""The two sizes of a run, and the release that it compares with."""

from dataclasses import dataclass

#: The last release that serves one database only.
BASELINE_COMMIT = "2124482b"
#: `max_in_flight` of each destination.
SLOTS = 64
#: The connections that an idle replica keeps to a database.
IDLE_CONNECTIONS = 3


@dataclass(frozen=True)
class Plan:
    """A rate is measured with `jobs` in each turn, and a latency for `turn_s`. One database drains `backlog` jobs.

    A run that expects a `noisy` machine does not wait for the disk.
    """

    databases: int
    jobs: int
    backlog: int
    turns: int
    turn_s: float
    noisy: bool


LONG = Plan(databases=32, jobs=48_000, backlog=500_000, turns=5, turn_s=6, noisy=False)
SHORT = Plan(databases=8, jobs=4_000, backlog=40_000, turns=3, turn_s=1, noisy=True)
