"""Compares the relay's cost per delivery with bare HTTP loops, the textbook queue and other job queues."""

import itertools
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass

from benchmarks.catalog import Figures
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.drains import DrainResult, DrainRunner
from benchmarks.kit.side_runner import MajorOption, instrumented_postgres
from benchmarks.kit.sides import (
    LEAN_TEXTBOOK,
    ONE_JOB_PER_LANE,
    PEERS,
    RELAY,
    SLOTS,
    TEXTBOOK,
    TWENTY_LANES,
    Side,
    select_sides,
    system_names,
)
from relay.local.sandbox import Sandbox

OTHERS = (ONE_JOB_PER_LANE, TWENTY_LANES, TEXTBOOK, LEAN_TEXTBOOK, *PEERS)
_SYSTEMS = system_names(OTHERS)

# The fraction of the jobs that each slower system gets, so that all systems use a similar amount of CPU time.
SHARES = {
    "textbook, our table": 0.2,
    "textbook, its own table": 0.2,
    "relay, 20 lanes": 0.4,
    "pgqueuer": 0.5,
    "faststream-outbox": 0.3,
    "procrastinate": 0.1,
    "pg-boss": 0.5,
}


@dataclass(frozen=True)
class Deliveries:
    """For each system, the round with the median client CPU time. `vs_bare` has the relay's ratio in each pair."""

    by_side: Mapping[str, DrainResult]
    vs_bare: Sequence[float]

    @property
    def relay_vs_bare(self) -> float:
        """The relay's deliveries per CPU second relative to the bare loop, as the median of all pairs."""
        return statistics.median(self.vs_bare)


def paired_ratios(bare_ms: Sequence[float], relay_ms: Sequence[float]) -> list[float]:
    """Divides the mean of two consecutive baseline measurements by the relay measurement taken between them.

    The speed of a shared machine drifts by a third within minutes, so measurements taken a minute apart are not
    directly comparable.
    """
    adjacent = itertools.pairwise(bare_ms)
    return [(before + after) / 2 / between for (before, after), between in zip(adjacent, relay_ms, strict=True)]


def _median(runs: Sequence[DrainResult]) -> DrainResult:
    return sorted(runs, key=lambda run: run.client_ms)[len(runs) // 2]


def measure_deliveries(
    drains: DrainRunner, jobs: int, payload_bytes: int, *, pairs: int, rounds: int, others: Sequence[Side] = OTHERS
) -> Deliveries:
    """Alternates the relay and the bare loop `pairs` times, and then runs each other system `rounds` times."""
    bare, relay = [drains.bare("aiohttp", jobs, payload_bytes)], []
    for _ in range(pairs):
        relay.append(drains.deliveries(RELAY, jobs, payload_bytes))
        bare.append(drains.bare("aiohttp", jobs, payload_bytes))
    runs: list[Sequence[DrainResult]] = [bare, [drains.bare("sender", jobs, payload_bytes)], relay]
    by_round = [
        [drains.deliveries(side, int(jobs * SHARES.get(side.name, 1)), payload_bytes) for side in others]
        for _ in range(rounds)
    ]
    runs += zip(*by_round, strict=True)
    vs_bare = paired_ratios([each.client_ms for each in bare], [each.client_ms for each in relay])
    return Deliveries({each[0].side: _median(each) for each in runs}, vs_bare)


def print_table(found: Deliveries, payload_bytes: int) -> None:
    """Prints each system's costs, with ratios to the bare loop and the textbook queue."""
    bare, textbook = found.by_side["bare aiohttp"], found.by_side.get(TEXTBOOK.name)
    print(f"\nCost per job with {payload_bytes}-byte payloads and {SLOTS} concurrent requests:")
    print(
        f"{'':24}{'jobs':>7}{'jobs/s':>8}{'client ms':>11}{'vs bare':>9}{'PG ms':>8}{'vs textbook':>13}"
        f"{'statements':>12}{'pages':>7}{'WAL B':>7}{'dead':>6}{'dupes':>7}"
    )
    for each in found.by_side.values():
        vs_bare = found.relay_vs_bare if each.side == RELAY.name else bare.client_ms / each.client_ms
        print(f"{each.side:24}{each.jobs:7}{each.jobs / each.wall_s:8.0f}{each.client_ms:11.3f}{vs_bare:9.2f}", end="")
        if each.postgres_s:
            vs_textbook = f"{textbook.postgres_ms / each.postgres_ms:13.1f}" if textbook else f"{'–':>13}"
            print(
                f"{each.postgres_ms:8.3f}{vs_textbook}"
                f"{each.statements / each.jobs:12.2f}{each.buffers / each.jobs:7.0f}{each.wal_bytes / each.jobs:7.0f}"
                f"{each.dead_per_job:6.2f}{each.duplicates:7}",
                end="",
            )
        print(flush=True)
    print(
        f"{RELAY.name}: 'vs bare' is the median of {', '.join(f'{ratio:.2f}' for ratio in found.vs_bare)}. "
        "Each ratio is the bare loop's CPU time in the two adjacent runs, divided by the relay's.",
        flush=True,
    )


def ratios(found: Deliveries) -> dict[str, object]:
    """Returns the delivery results for the JSON report."""
    by_side = found.by_side
    relay, textbook = by_side[RELAY.name], by_side[TEXTBOOK.name]
    return {
        "pg_cpu_vs_textbook": round(textbook.postgres_ms / relay.postgres_ms, 2),
        "pg_cpu_vs_textbook_ordered": round(textbook.postgres_ms / by_side[ONE_JOB_PER_LANE.name].postgres_ms, 2),
        "pg_cpu_vs_lean_textbook": round(by_side[LEAN_TEXTBOOK.name].postgres_ms / relay.postgres_ms, 2),
        "pg_cpu_vs_textbook_20_lanes": round(textbook.postgres_ms / by_side[TWENTY_LANES.name].postgres_ms, 2),
        "deliveries_per_cpu_s_vs_bare": round(found.relay_vs_bare, 2),
        "pairs": len(found.vs_bare),
        "deliveries_per_cpu_s_vs_own_client": round(by_side["bare sender"].client_ms / relay.client_ms, 2),
        "vs_peers": {peer.name: round(by_side[peer.name].client_ms / relay.client_ms, 2) for peer in PEERS},
        "wal_bytes_per_job": round(relay.wal_bytes / relay.jobs),
        "wal_bytes": {
            "ordered": round(by_side[ONE_JOB_PER_LANE.name].wal_bytes / by_side[ONE_JOB_PER_LANE.name].jobs),
            "unordered": round(relay.wal_bytes / relay.jobs),
        },
        "statements_per_job": round(relay.statements / relay.jobs, 3),
        "buffers_per_job": round(relay.buffers / relay.jobs, 1),
        "dead_tuples_per_job": round(relay.dead_per_job, 2),
        "duplicates": sum(each.duplicates for each in by_side.values()),
    }


def columns(found: Deliveries) -> dict[str, Mapping[str, float]]:
    """Returns the metrics on which the relay is compared with its peers, each keyed by system."""
    by_system = {side.system: found.by_side[side.name] for side in (RELAY, *PEERS)}
    return {
        "jobs_per_s": {system: each.jobs / each.wall_s for system, each in by_system.items()},
        "client_cpu_ms": {system: each.client_ms for system, each in by_system.items()},
        "pg_cpu_ms": {system: each.postgres_ms for system, each in by_system.items()},
        "wal_bytes": {system: each.wal_bytes / each.jobs for system, each in by_system.items()},
    }


def find_errors(found: Deliveries) -> list[str]:
    """Returns an error message for each system that delivered a job twice, although no process was killed."""
    return [
        f"{each.side} sent {each.duplicates} duplicate requests" for each in found.by_side.values() if each.duplicates
    ]


def measure(*, only: Sequence[str] = _SYSTEMS, postgres: MajorOption = "embedded", jobs: int = 3_000) -> Figures:
    """Measures the selected systems and the bare loops, and prints the table."""
    with Sandbox() as sandbox, instrumented_postgres(sandbox, major=postgres) as server, receiver(0) as url:
        found = measure_deliveries(
            DrainRunner(sandbox, server, url), jobs, 500, pairs=3, rounds=1, others=select_sides(OTHERS, only)
        )
    print_table(found, 500)
    return {**{name: asdict(each) for name, each in found.by_side.items()}, "faults": find_errors(found)}
