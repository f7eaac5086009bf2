"""Measures the throughput of one hot entity, whose jobs run sequentially, among 2,000 entities with one job each."""

import asyncio
import json
import signal
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace

from benchmarks.catalog import Figures
from benchmarks.kit.backlog import count_inversions
from benchmarks.kit.running import RunningSide, measure_each
from benchmarks.kit.side_runner import MajorOption
from benchmarks.kit.sides import PEERS, RELAY, select_sides, system_names
from benchmarks.peers.commands import Job

OTHERS = 2_000
#: The relay, and the peers that support per-key ordering.
SIDES = tuple(replace(side, lanes="each") for side in (RELAY, *PEERS) if side.keys)
_SYSTEMS = system_names(SIDES)
_RAMP_UP_S = 1.0
_MAX_PER_S = 2_000  # an upper bound for every system
_BATCH_SIZE = 1_000


@dataclass(frozen=True)
class HotEntityResult:
    """The hot entity's throughput and out-of-order count, and PostgreSQL's CPU time per job over all entities."""

    side: str
    per_s: float
    postgres_ms: float
    out_of_order: int


async def measure_hot_entity(side: RunningSide, seconds: float) -> HotEntityResult:
    """Counts arrivals for `seconds`, starting 1 s after the system begins to process the backlog."""
    jobs = _jobs(round(_MAX_PER_S * (_RAMP_UP_S + seconds)))
    side.process.send_signal(signal.SIGSTOP)
    for start in range(0, len(jobs), _BATCH_SIZE):
        await side.put(jobs[start : start + _BATCH_SIZE])
    side.connection.execute("ANALYZE")
    side.process.send_signal(signal.SIGCONT)
    await asyncio.sleep(_RAMP_UP_S)
    side.arrived()
    start_meter = side.start_meter()
    await asyncio.sleep(seconds)
    arrived, cost = side.arrived(), start_meter()
    numbers = [number for number in (json.loads(each.body) for each in arrived) if number is not None]
    out_of_order = count_inversions(numbers, lambda _: "hot", is_relay=side.runner.side.is_relay)
    postgres_ms = 1000 * cost.postgres_s / max(1, len(arrived))
    return HotEntityResult(side.runner.side.system, len(numbers) / seconds, postgres_ms, out_of_order)


def _jobs(number: int) -> list[Job]:
    """Returns the hot entity's numbered jobs, with the other entities' jobs spread evenly among them."""
    hot: list[tuple[float, Job]] = [(n / number, (str(n), "hot")) for n in range(number)]
    others: list[tuple[float, Job]] = [(n / OTHERS, ("null", f"other-{n}")) for n in range(OTHERS)]
    return [job for _, job in sorted(hot + others)]


def find_errors(found: Sequence[HotEntityResult]) -> list[str]:
    """Returns an error message if the relay delivered the hot entity's jobs out of order."""
    ours = (each for each in found if each.side == RELAY.system and each.out_of_order)
    return [f"the relay sent {each.out_of_order} jobs of the hot entity out of order" for each in ours]


def print_table(found: Sequence[HotEntityResult]) -> None:
    """Prints one row per system."""
    print(
        f"\nThroughput of one hot entity among {OTHERS:,} other entities:\n"
        f"{'':24}{'jobs/s':>8}{'PG ms':>8}{'out of order':>14}"
    )
    for each in found:
        print(f"{each.side:24}{each.per_s:8.0f}{each.postgres_ms:8.2f}{each.out_of_order:14}", flush=True)


async def measure(
    *, only: Sequence[str] = _SYSTEMS, postgres: MajorOption = "embedded", seconds: float = 10
) -> Figures:
    """Measures each selected system, and prints the table."""
    found = await measure_each(select_sides(SIDES, only), postgres, lambda side: measure_hot_entity(side, seconds))
    print_table(found)
    return {**{each.side: asdict(each) for each in found}, "faults": find_errors(found)}
