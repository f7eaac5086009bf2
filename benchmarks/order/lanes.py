"""Measures the cost of ordering: bursts, locked and hot lanes, a single busy entity, and `enqueue_ordered`.

Compare the ratios, since the absolute numbers depend on the machine.
"""

import os
import platform

from benchmarks.catalog import Figures
from benchmarks.kit.installations import temp_installation
from benchmarks.order import burst, latency
from benchmarks.produce import producers
from tests.support.installation import Installation
from tests.support.scenario import Length


async def burst_claims(installation: Installation, length: Length) -> Figures:
    """Measures how many claims it takes to process one entity's burst of jobs."""
    found = await burst.measure_burst(installation.dsn, length(40_000, 200_000))
    print(f"\nA burst of {found.jobs} jobs for one entity, with {found.others} other jobs and {burst.SLOTS} slots:")
    print(f"  {found.rounds} claims (the bound is {found.bound}), {found.us_per_job:.1f} µs per job")
    return {
        "burst_claims": found.rounds,
        "burst_claims_bound": found.bound,
        "burst_us_per_job": found.us_per_job,
        "burst_others_undelivered": found.jobs // burst.EVERY - found.others,
    }


async def held_lane(installation: Installation, length: Length) -> Figures:
    """Measures how a row lock on one lane's first job affects the latency of other entities."""
    free, held = [await latency.with_locked_lane(installation, length(1.5, 5.0), held=each) for each in (False, True)]
    print(f"\nLatency of other entities while a locked job blocks {latency.BLOCKED_JOBS} jobs in its lane:")
    print(f"  {'':10}{'median ms':>10}{'p95 ms':>10}")
    print(f"  {'unlocked':10}{free.median_ms:10.1f}{free.p95_ms:10.1f}")
    print(f"  {'locked':10}{held.median_ms:10.1f}{held.p95_ms:10.1f}")
    print(f"  {'ratio':10}{held.median_ms / free.median_ms:10.2f}{held.p95_ms / free.p95_ms:10.2f}")
    return {"held_lane_ratio": held.median_ms / free.median_ms, "held_lane_p95_ratio": held.p95_ms / free.p95_ms}


async def hot_lanes(installation: Installation, length: Length) -> Figures:
    """Measures the latency of a new entity while busy entities occupy all slots."""
    quiet, busy = [
        await latency.with_hot_lanes(installation, length(30, 100), lanes=lanes) for lanes in (0, latency.HOT_SLOTS)
    ]
    print(f"\nNew-entity latency with {latency.HOT_SLOTS} hot entities, {latency.HOT_SLOTS} slots and 5 ms responses:")
    print(f"  {'':10}{'median ms':>10}{'p95 ms':>10}{'max deliveries before it':>28}")
    for name, waits in (("alone", quiet), ("with hot", busy)):
        print(f"  {name:10}{waits.median_ms:10.1f}{waits.p95_ms:10.1f}{max(waits.deliveries):28}")
    ratio = busy.median_ms / quiet.median_ms
    print(f"  ratio of medians {ratio:.1f}; the chain limit's bound is {latency.DELIVERIES_BOUND} deliveries")
    return {"hot_lanes_ratio": ratio, "hot_lanes_deliveries_before": max(busy.deliveries)}


async def hot_entity(installation: Installation, length: Length) -> Figures:
    """Measures the throughput of a single busy entity."""
    print("\nThroughput of a single entity, whose jobs run sequentially:")
    print(f"  {'response':>8}{'HTTP ms':>9}{'settle ms':>11}{'bound/s':>9}{'jobs/s':>8}{'vs bound':>10}")
    results, jobs = {}, length(400, 2_000)
    for delay_ms, number in ((0, jobs), (20, jobs // 4)):
        found = await latency.one_hot_entity(installation, delay_ms, number)
        share = found.jobs_per_s / found.bound_per_s
        print(f"  {delay_ms:5} ms{found.http_ms:9.2f}{found.settle_ms:11.2f}{found.bound_per_s:9.0f}"
              f"{found.jobs_per_s:8.0f}{share:10.2f}")  # fmt: skip
        results[f"hot_entity_{delay_ms}ms_jobs_per_s"] = found.jobs_per_s
        results[f"hot_entity_{delay_ms}ms_of_bound"] = share
    return results


def enqueue(dsn: str, length: Length) -> Figures:
    """Measures what `enqueue_ordered` costs producers. Producers of one entity wait for each other, by design."""
    print("\nTime per row in µs, with one commit per row:")
    print(f"  {'producers':>9} {'entities':10} {'commit':10}{'INSERT':>8}{'enqueue_ordered':>17}{'ratio':>7}")
    results = {}
    for each in producers.strict_order(dsn, length(80, 400)):
        ratio = each.ordered_us / each.plain_us
        commit = "sync" if each.durable else "async"
        print(f"  {each.producers:9} {each.entities:10} {commit:10}{each.plain_us:8.0f}{each.ordered_us:17.0f}"
              f"{ratio:7.2f}")  # fmt: skip
        results[f"ordered_ratio_{each.producers}_{each.entities}{'_durable' if each.durable else ''}"] = ratio
    return results


async def measure(*, length: Length) -> Figures:
    """Prints a table for each part."""
    print(f"{platform.machine()}, {os.cpu_count()} cores, Python {platform.python_version()}")
    results: Figures = {}
    async with temp_installation() as installation:
        for part in (burst_claims, held_lane, hot_lanes, hot_entity):
            results |= await part(installation, length)
        results |= enqueue(installation.dsn, length)
    left = results["burst_others_undelivered"]
    errors = [f"{left} jobs of other entities were blocked together with the burst"] if left else []
    return {**{name: round(value, 3) for name, value in results.items()}, "faults": errors}
