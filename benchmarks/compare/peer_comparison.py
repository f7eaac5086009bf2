"""Compares the relay with its peers on throughput, lifecycle cost, idle latency, low traffic and a hot entity."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from benchmarks.compare import deliveries, hot, idle, life, race, rest, trickle
from benchmarks.kit.drains import DrainRunner
from benchmarks.kit.running import running_side
from benchmarks.kit.sides import PEERS, RELAY, Side
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

# Maps each metric to its values by system.
Columns = dict[str, Mapping[str, float]]


@dataclass(frozen=True)
class Sizes:
    """The size of each measurement. With `race`, the relay and the fastest peer also run in alternating rounds."""

    jobs: int
    pairs: int
    rounds: int
    probes: int
    trickle_s: float
    rest_s: float
    hot_s: float
    race: bool


QUICK = Sizes(jobs=3_000, pairs=3, rounds=1, probes=40, trickle_s=5, rest_s=60, hot_s=2, race=False)
FULL = Sizes(jobs=20_000, pairs=5, rounds=3, probes=1_000, trickle_s=20, rest_s=60, hot_s=10, race=True)


def compare(sandbox: Sandbox, postgres: Postgres, url: str, sizes: Sizes) -> dict[str, Any]:
    """Runs all comparisons, prints the tables, and returns the results for the JSON report."""
    drains = DrainRunner(sandbox, postgres, url)
    found = deliveries.measure_deliveries(drains, sizes.jobs, 500, pairs=sizes.pairs, rounds=sizes.rounds)
    deliveries.print_table(found, 500)
    lifecycles = life.measure_lifecycles(sandbox, postgres, url, sizes.jobs, sizes.rounds)
    life.print_table(lifecycles)
    quiet, columns = _measure_low_traffic(sandbox, postgres, sizes)
    entities = [asyncio.run(_measure_hot_entity(sandbox, postgres, side, sizes.hot_s)) for side in hot.SIDES]
    hot.print_table(entities)
    columns |= deliveries.columns(found) | {"hot_per_s": {each.side: round(each.per_s, 1) for each in entities}}
    columns |= life.columns(lifecycles)
    report = {
        **deliveries.ratios(found),
        **life.columns(lifecycles),
        **quiet,
        "hot_per_s": columns["hot_per_s"],
        "vs_best_peer": _vs_best_peer(columns),
        "faults": deliveries.find_errors(found) + hot.find_errors(entities),
    }
    if sizes.race:
        fastest = max(PEERS, key=lambda peer: columns["jobs_per_s"][peer.system])
        report["jobs_per_s_by_turns"] = {fastest.system: round(race.race(drains, fastest).ratio, 2)}
    return report


def _measure_low_traffic(sandbox: Sandbox, postgres: Postgres, sizes: Sizes) -> tuple[dict[str, Any], Columns]:
    """Measures each system's idle latency and low-traffic cost, and the relay's cost without any jobs."""
    latencies, trickles, idle_costs = [], [], []

    async def measure(side: Side) -> None:
        async with running_side(sandbox, postgres, side) as started:
            latencies.append(await idle.measure_latency(started, sizes.probes))
            trickles.append(await trickle.measure_trickle(started, sizes.trickle_s))
            if side is RELAY:
                idle_costs.append(await rest.measure_idle_cost(started, sizes.rest_s))

    for side in (RELAY, *PEERS):
        asyncio.run(measure(side))
    idle.print_table(latencies)
    trickle.print_table(trickles)
    rest.print_table(idle_costs)
    relay, *peers = latencies
    p50_ms = {each.side: round(each.median, 2) for each in latencies}
    per_job = {
        name: {each.side: round(getattr(each, name), 2) for each in trickles}
        for name in ("client_cpu_ms", "pg_cpu_ms", "statements", "claims")
    }
    report = {
        "trickle": per_job,
        "idle_p50_ms": p50_ms,
        "idle_latency_ms": {"p50": p50_ms[relay.side], "p99": round(relay.percentile(99), 2)},
        "idle_latency_vs_best_peer": {
            "p50": round(relay.median / min(peer.median for peer in peers), 2),
            "p99": round(relay.percentile(99) / min(peer.percentile(99) for peer in peers), 2),
        },
        "idle_statements_per_min": round(idle_costs[0].statements),
        "idle_statements_per_minute": round(idle_costs[0].statements),
    }
    return report, {"idle_p50_ms": p50_ms, **{f"trickle_{name}": values for name, values in per_job.items()}}


async def _measure_hot_entity(sandbox: Sandbox, postgres: Postgres, side: Side, seconds: float) -> hot.HotEntityResult:
    async with running_side(sandbox, postgres, side) as started:
        return await hot.measure_hot_entity(started, seconds)


def _vs_best_peer(columns: Columns) -> dict[str, float]:
    """Prints and returns the relay's ratio to the best peer for each metric. Above 1, the relay is better."""
    ratios = {}
    for name, values in columns.items():
        relay, *peers = values.values()
        ratios[name] = round(relay / max(peers) if name.endswith("per_s") else min(peers) / relay, 2)
    print("\nThe relay compared with the best peer for each metric (above 1, the relay is better):")
    for name, ratio in ratios.items():
        print(f"{name:24}{ratio:8.2f}", flush=True)
    return ratios
