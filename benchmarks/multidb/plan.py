"""The sizes of a short and a full multi-database run, and the baseline release."""

from dataclasses import dataclass

#: The last release that supports only a single database.
BASELINE_COMMIT = "2124482b"
#: `max_in_flight` of each destination.
SLOTS = 64
#: The number of connections that an idle replica keeps open per database.
IDLE_CONNECTIONS = 3


@dataclass(frozen=True)
class Plan:
    """Each round measures throughput with `jobs` jobs, or latency for `round_s`. The busy database has `backlog` jobs.

    A run that expects a `noisy` machine disables fsync.
    """

    databases: int
    jobs: int
    backlog: int
    rounds: int
    round_s: float
    noisy: bool


LONG = Plan(databases=32, jobs=48_000, backlog=500_000, rounds=5, round_s=6, noisy=False)
SHORT = Plan(databases=8, jobs=4_000, backlog=40_000, rounds=3, round_s=1, noisy=True)
