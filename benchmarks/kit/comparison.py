"""A case and its baseline, which are measured by turns, since the machine's speed varies."""

import statistics
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from typing import TypeVar

from benchmarks.catalog import Figures

S = TypeVar("S")
T = TypeVar("T")

HEADING = f"{'':22}{'case':>10}{'baseline':>10}{'ratio':>12}"


@dataclass(frozen=True)
class Comparison:
    """The medians of the case and of its baseline, and the median of the turns' `ratios`."""

    name: str
    unit: str
    case: float
    baseline: float
    ratio: float
    ratios: Sequence[float] = ()

    def __str__(self) -> str:
        spread = f"   turns from {min(self.ratios):.2f} to {max(self.ratios):.2f}" if len(self.ratios) > 1 else ""
        return f"{self.name:22}{self.case:10.2f}{self.baseline:10.2f} {self.unit:5}{self.ratio:6.2f}{spread}"


async def run_alternating(
    case: S, baseline: S, turns: int, measure: Callable[[S, int], Awaitable[T]]
) -> list[tuple[T, T]]:
    """Measures both sides in each turn. They go first in turn."""
    found = []
    for turn in range(turns):
        if turn % 2:
            found.append((await measure(case, turn), await measure(baseline, turn)))
        else:
            other = await measure(baseline, turn)
            found.append((await measure(case, turn), other))
    return found


def compare_pairs(name: str, unit: str, turns: Sequence[tuple[float, float]]) -> Comparison:
    """Compares pairs of case and baseline."""
    case, baseline = map(statistics.median, zip(*turns, strict=True))
    ratios = [ours / other for ours, other in turns]
    return Comparison(name, unit, case, baseline, statistics.median(ratios), ratios)


def as_figures(comparisons: Collection[Comparison]) -> Figures:
    """The keys `ratios`, and `measured` with each case and its baseline."""
    return {
        "ratios": {each.name: round(each.ratio, 3) for each in comparisons},
        "measured": {each.name: [round(each.case, 2), round(each.baseline, 2)] for each in comparisons},
    }
