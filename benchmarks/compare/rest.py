"""Measures what each system costs per minute while there are no jobs."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from benchmarks.catalog import Figures
from benchmarks.kit.running import RunningSide, measure_each
from benchmarks.kit.side_runner import MajorOption
from benchmarks.kit.sides import PEERS, RELAY, select_sides, system_names

SIDES = (RELAY, *PEERS)
_SYSTEMS = system_names(SIDES)
_FAST_POLL_S = 2.0  # a system may poll quickly for this long after its last job


@dataclass(frozen=True)
class IdleCost:
    """Statements, and CPU time of the client and of PostgreSQL, per minute."""

    side: str
    statements: float
    client_ms: float
    postgres_ms: float


async def measure_idle_cost(side: RunningSide, seconds: float) -> IdleCost:
    """Measures a system for `seconds`, starting 2 s after its last job."""
    await asyncio.sleep(_FAST_POLL_S)
    start_meter, began_s = side.start_meter(), time.monotonic()
    await asyncio.sleep(seconds)
    cost, minutes = start_meter(), (time.monotonic() - began_s) / 60
    return IdleCost(
        side.runner.side.system,
        cost.used.statements / minutes,
        1000 * cost.client_s / minutes,
        1000 * cost.postgres_s / minutes,
    )


def print_table(found: Sequence[IdleCost]) -> None:
    """Prints one row per system."""
    print(f"\nCost per idle minute:\n{'':24}{'statements':>12}{'client ms':>11}{'PG ms':>7}")
    for each in found:
        print(f"{each.side:24}{each.statements:12.0f}{each.client_ms:11.0f}{each.postgres_ms:7.0f}", flush=True)


async def measure(
    *, only: Sequence[str] = _SYSTEMS, postgres: MajorOption = "embedded", seconds: float = 60
) -> Figures:
    """Measures each selected system, and prints the table."""
    found = await measure_each(select_sides(SIDES, only), postgres, lambda side: measure_idle_cost(side, seconds))
    print_table(found)
    return {each.side: asdict(each) for each in found}
