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
class Amounts:
    """The size of each measurement. With `race`, the relay and the fastest peer also run in alternating rounds."""

    jobs: int
    pairs: int
    rounds: int
    probes: int
    trickle_s: float
    rest_s: float
    hot_s: float
    race: bool


QUICK = Amounts(jobs=3_000, pairs=3, rounds=1, probes=40, trickle_s=5, rest_s=60, hot_s=2, race=False)
FULL = Amounts(jobs=20_000, pairs=5, rounds=3, probes=1_000, trickle_s=20, rest_s=60, hot_s=10, race=True)


def compare(sandbox: Sandbox, postgres: Postgres, url: str, amounts: Amounts) -> dict[str, Any]:
    """Runs all comparisons, prints the tables, and returns the results for the JSON report."""
    drains = DrainRunner(sandbox, postgres, url)
    found = deliveries.measure_deliveries(drains, amounts.jobs, 500, pairs=amounts.pairs, rounds=amounts.rounds)
    deliveries.print_table(found, 500)
    lives = life.measure_lifecycles(sandbox, postgres, url, amounts.jobs, amounts.rounds)
    life.print_table(lives)
    quiet, columns = _quiet(sandbox, postgres, amounts)
    entities = [asyncio.run(_hot(sandbox, postgres, side, amounts.hot_s)) for side in hot.SIDES]
    hot.print_table(entities)
    columns |= deliveries.columns(found) | {"hot_per_s": {each.side: round(each.per_s, 1) for each in entities}}
    columns |= life.columns(lives)
    report = {
        **deliveries.ratios(found),
        **life.columns(lives),
        **quiet,
        "hot_per_s": columns["hot_per_s"],
        "vs_best_peer": _vs_best_peer(columns),
        "faults": deliveries.find_errors(found) + hot.find_errors(entities),
    }
    if amounts.race:
        fastest = max(PEERS, key=lambda peer: columns["jobs_per_s"][peer.system])
        report["jobs_per_s_by_turns"] = {fastest.system: round(race.race(drains, fastest).ratio, 2)}
    return report


def _quiet(sandbox: Sandbox, postgres: Postgres, amounts: Amounts) -> tuple[dict[str, Any], Columns]:
    """Measures each system's idle latency and low-traffic cost, and the relay's cost without any jobs."""
    latencies, trickles, rests = [], [], []

    async def measure(side: Side) -> None:
        async with running_side(sandbox, postgres, side) as started:
            latencies.append(await idle.measure_latency(started, amounts.probes))
            trickles.append(await trickle.measure_trickle(started, amounts.trickle_s))
            if side is RELAY:
                rests.append(await rest.measure_idle_cost(started, amounts.rest_s))

    for side in (RELAY, *PEERS):
        asyncio.run(measure(side))
    idle.print_table(latencies)
    trickle.print_table(trickles)
    rest.print_table(rests)
    relay, *peers = latencies
    p50_ms = {each.side: round(each.median, 2) for each in latencies}
    a_job = {
        name: {each.side: round(getattr(each, name), 2) for each in trickles}
        for name in ("client_cpu_ms", "pg_cpu_ms", "statements", "claims")
    }
    report = {
        "trickle": a_job,
        "idle_p50_ms": p50_ms,
        "idle_latency_ms": {"p50": p50_ms[relay.side], "p99": round(relay.percentile(99), 2)},
        "idle_latency_vs_best_peer": {
            "p50": round(relay.median / min(peer.median for peer in peers), 2),
            "p99": round(relay.percentile(99) / min(peer.percentile(99) for peer in peers), 2),
        },
        "idle_statements_per_min": round(rests[0].statements),
        "idle_statements_per_minute": round(rests[0].statements),
    }
    return report, {"idle_p50_ms": p50_ms, **{f"trickle_{name}": values for name, values in a_job.items()}}


async def _hot(sandbox: Sandbox, postgres: Postgres, side: Side, seconds: float) -> hot.HotEntityResult:
    async with running_side(sandbox, postgres, side) as started:
        return await hot.measure_hot_entity(started, seconds)


def _vs_best_peer(columns: Columns) -> dict[str, float]:
    """Prints and returns the relay's ratio to the best peer for each metric. Above 1, the relay is better."""
    ratios = {}
    for name, values in columns.items():
        relay, *peers = values.values()
        ratios[name] = round(relay / max(peers) if name.endswith("per_s") else min(peers) / relay, 2)
    print("\nthe relay beside the best peer of each column, above 1 where it is ahead:")
    for name, ratio in ratios.items():
        print(f"{name:24}{ratio:8.2f}", flush=True)
    return ratios
