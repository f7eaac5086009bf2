"""The two sizes of a run."""

from dataclasses import dataclass

from benchmarks.tenants.seed import Population


@dataclass(frozen=True)
class Plan:
    """A latency is measured for `turn_s` in each turn. A process is started in each of the `process_turns`.

    So many `hosts` have names of their own and speak TLS. A run that expects a `noisy` machine does not wait for the
    disk.
    """

    population: Population
    backlog: int
    hosts: int
    turns: int
    turn_s: float
    process_turns: int
    idle_s: float
    noisy: bool


LONG = Plan(
    Population(20_000, 100, broken=True),
    1_000_000,
    hosts=20_000,
    turns=5,
    turn_s=5,
    process_turns=5,
    idle_s=120,
    noisy=False,
)
SHORT = Plan(
    Population(2_000, 100, broken=True), 100_000, hosts=1_000, turns=5, turn_s=1, process_turns=3, idle_s=30, noisy=True
)
