"""Measures the cost per job at 5 jobs per second, a rate too low for jobs to be batched."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from benchmarks.catalog import Figures
from benchmarks.compare.idle import PROBE
from benchmarks.kit.running import RunningSide, measure_each
from benchmarks.kit.side_runner import MajorOption, without_autovacuum
from benchmarks.kit.sides import PEERS, RELAY, select_sides, system_names

SIDES = (RELAY, *PEERS)
_SYSTEMS = system_names(SIDES)
RATE_PER_S = 5
_WARM_UP_S = 1.0


@dataclass(frozen=True)
class TrickleCost:
    """Per-job costs: client and PostgreSQL CPU time, the number of statements, and how many of those are claims.

    `pg_cpu_ms` excludes the producer's INSERT, which is reported as `insert_cpu_ms`.
    """

    side: str
    client_cpu_ms: float
    pg_cpu_ms: float
    insert_cpu_ms: float
    statements: float
    claims: float


async def measure_trickle(side: RunningSide, seconds: float) -> TrickleCost:
    """Commits jobs for `seconds`, after a warm-up of a second."""
    with without_autovacuum(side.connection):
        await _commit_slowly(side, _WARM_UP_S)
        start_meter = side.start_meter()
        jobs = await _commit_slowly(side, seconds)
        cost = start_meter()
    assert cost.used.claims, f"no statement of {side.runner.side.name} matches {side.runner.side.claim}"
    return TrickleCost(
        side.runner.side.system, 1000 * cost.client_s / jobs, 1000 * cost.postgres_s / jobs,
        1000 * cost.inserting_s / jobs, cost.used.statements / jobs, cost.used.claims / jobs,
    )  # fmt: skip


async def _commit_slowly(side: RunningSide, seconds: float) -> int:
    """Commits one job every 200 ms for `seconds`, and returns the number of jobs."""
    began_s, jobs = time.monotonic(), round(seconds * RATE_PER_S)
    for number in range(1, jobs + 1):
        await side.put([PROBE])
        await side.arrivals.get()
        await asyncio.sleep(began_s + number / RATE_PER_S - time.monotonic())
    return jobs


def print_table(found: Sequence[TrickleCost]) -> None:
    """Prints one row per system."""
    print(f"\nCost per job at {RATE_PER_S} jobs per second:")
    print(f"{'':24}{'client ms':>11}{'PG ms':>8}{'INSERT ms':>11}{'statements':>12}{'claims':>8}")
    for each in found:
        print(f"{each.side:24}{each.client_cpu_ms:11.2f}{each.pg_cpu_ms:8.2f}{each.insert_cpu_ms:11.2f}"
              f"{each.statements:12.1f}{each.claims:8.1f}", flush=True)  # fmt: skip


async def measure(
    *, only: Sequence[str] = _SYSTEMS, postgres: MajorOption = "embedded", seconds: float = 20
) -> Figures:
    """Measures each selected system, and prints the table."""
    found = await measure_each(select_sides(SIDES, only), postgres, lambda side: measure_trickle(side, seconds))
    print_table(found)
    return {each.side: asdict(each) for each in found}
