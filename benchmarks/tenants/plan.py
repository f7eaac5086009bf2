"""The sizes of a short and a full run of the tenants benchmark."""

from dataclasses import dataclass

from benchmarks.tenants.seed import Population


@dataclass(frozen=True)
class Plan:
    """The sizes of a run. Each round measures latency for `round_s`, and `process_rounds` rounds start a process.

    `hosts` is the number of TLS hosts with distinct names. A run that expects a `noisy` machine disables fsync.
    """

    population: Population
    backlog: int
    hosts: int
    rounds: int
    round_s: float
    process_rounds: int
    idle_s: float
    noisy: bool


LONG = Plan(
    Population(20_000, 100, broken=True),
    1_000_000,
    hosts=20_000,
    rounds=5,
    round_s=5,
    process_rounds=5,
    idle_s=120,
    noisy=False,
)
SHORT = Plan(
    Population(2_000, 100, broken=True),
    100_000,
    hosts=1_000,
    rounds=5,
    round_s=1,
    process_rounds=3,
    idle_s=30,
    noisy=True,
)
