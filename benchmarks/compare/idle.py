"""How long a job takes from its commit to its receiver when there is no other."""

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
_UNCOUNTED = 5


@dataclass(frozen=True)
class Latency:
    """Milliseconds from commit to receiver, sorted."""

    side: str
    ms: Sequence[float]

    def percentile(self, share: float) -> float:
        """The value that so many of 100 do not exceed."""
        return self.ms[min(len(self.ms) - 1, int(share / 100 * len(self.ms)))]

    @property
    def median(self) -> float:
        """Half of them are below."""
        return statistics.median(self.ms)


async def measure_latency(side: RunningSide, probes: int) -> Latency:
    """Commits one job at a time, each at a random time after the one before has arrived."""
    rng, took_ms = random.Random(1), []
    for _ in range(_UNCOUNTED + probes):
        await asyncio.sleep(rng.uniform(*_PAUSE_S))
        committed_s = await side.put([PROBE])
        took_ms.append(1000 * ((await side.arrivals.get()).at_s - committed_s))
    return Latency(side.stage.side.system, sorted(took_ms[_UNCOUNTED:]))


def print_table(found: Sequence[Latency]) -> None:
    """Prints the percentiles of each side."""
    print(f"\nfrom commit to receiver, one job at a time, {len(found[0].ms)} of each:")
    print(f"{'':24}{'p50 ms':>8}{'p90 ms':>8}{'p99 ms':>8}")
    for each in found:
        print(f"{each.side:24}{each.median:8.2f}{each.percentile(90):8.2f}{each.percentile(99):8.2f}", flush=True)


async def measure(
    *, only: Sequence[str] = _SYSTEMS, postgres: MajorOption = "embedded", probes: int = 1_000
) -> Figures:
    """Prints a row for each side."""
    found = await measure_each(select_sides(SIDES, only), postgres, lambda side: measure_latency(side, probes))
    print_table(found)
    return {each.side: {"p50_ms": each.median, "p99_ms": each.percentile(99)} for each in found}
