"""Measures the latency from commit to receiver on an otherwise idle system."""

import asyncio
import random
import statistics
from collections.abc import Sequence
from dataclasses import dataclass

from benchmarks.catalog import Figures
from benchmarks.kit.running import RunningSide, measure_each
from benchmarks.kit.side_runner import MajorOption
from benchmarks.kit.sides import PEERS, RELAY, select_sides, system_names

SIDES = (RELAY, *PEERS)
_SYSTEMS = system_names(SIDES)
PROBE = ('"probe"', None)
_PAUSE_S = (0.02, 0.1)
_WARM_UP_JOBS = 5


@dataclass(frozen=True)
class Latency:
    """One system's commit-to-receiver latencies in milliseconds, in ascending order."""

    side: str
    ms: Sequence[float]

    def percentile(self, percent: float) -> float:
        """Returns the latency at the percentile `percent`, from 0 to 100."""
        return self.ms[min(len(self.ms) - 1, int(percent / 100 * len(self.ms)))]

    @property
    def median(self) -> float:
        """The median latency in milliseconds."""
        return statistics.median(self.ms)


async def measure_latency(side: RunningSide, probes: int) -> Latency:
    """Commits one job at a time, each after a random delay from the arrival of the previous job."""
    rng, latencies_ms = random.Random(1), []
    for _ in range(_WARM_UP_JOBS + probes):
        await asyncio.sleep(rng.uniform(*_PAUSE_S))
        committed_s = await side.put([PROBE])
        latencies_ms.append(1000 * ((await side.arrivals.get()).at_s - committed_s))
    return Latency(side.runner.side.system, sorted(latencies_ms[_WARM_UP_JOBS:]))


def print_table(found: Sequence[Latency]) -> None:
    """Prints each system's latency percentiles."""
    print(f"\nCommit-to-receiver latency when idle, {len(found[0].ms)} jobs per system:")
    print(f"{'':24}{'p50 ms':>8}{'p90 ms':>8}{'p99 ms':>8}")
    for each in found:
        print(f"{each.side:24}{each.median:8.2f}{each.percentile(90):8.2f}{each.percentile(99):8.2f}", flush=True)


async def measure(
    *, only: Sequence[str] = _SYSTEMS, postgres: MajorOption = "embedded", probes: int = 1_000
) -> Figures:
    """Measures each selected system, and prints the table."""
    found = await measure_each(select_sides(SIDES, only), postgres, lambda side: measure_latency(side, probes))
    print_table(found)
    return {each.side: {"p50_ms": each.median, "p99_ms": each.percentile(99)} for each in found}
