"""The two sizes of a run, and the turns in which both sides of a comparison are measured."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TypeVar

from benchmarks.tenants.seed import Population

S = TypeVar("S")
T = TypeVar("T")


@dataclass(frozen=True)
class Plan:
    """A latency is measured for `turn_s` in each turn. A process is started in each of the `process_turns`.

    So many `hosts` have names of their own and speak TLS.
    """

    population: Population
    backlog: int
    hosts: int
    turns: int
    turn_s: float
    process_turns: int
    idle_s: float
    noisy: bool


FULL = Plan(
    Population(20_000, 100, broken=True),
    1_000_000,
    hosts=20_000,
    turns=5,
    turn_s=5,
    process_turns=5,
    idle_s=120,
    noisy=False,
)
QUICK = Plan(
    Population(2_000, 100, broken=True), 100_000, hosts=1_000, turns=5, turn_s=1, process_turns=3, idle_s=30, noisy=True
)


async def by_turns(case: S, baseline: S, turns: int, measure: Callable[[S, int], Awaitable[T]]) -> list[tuple[T, T]]:
    """Measures both sides in each turn. They go first in turn."""
    found = []
    for turn in range(turns):
        if turn % 2:
            found.append((await measure(case, turn), await measure(baseline, turn)))
        else:
            other = await measure(baseline, turn)
            found.append((await measure(case, turn), other))
    return found
