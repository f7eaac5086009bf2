"""Measures the cost of tracing as a replica's deliveries per CPU second with tracing off, at 1% and at 100%.

The variants alternate within each round, and ratios are taken within the round, so that background load affects all
equally. The CPU time is that of the replica's process, including its exporter.

In the part `backlog`, every job has a trace context from its producer, and at 1% one job in 100 is marked as sampled.
CPU time is counted until the replica has exported all spans and exited.

The part `steady` uses the producers and receiver of the `traffic` benchmark, at 100 jobs per second. Those jobs have no
trace context, so the replica's sampler decides.
"""

import contextlib
import resource
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import replace

import psycopg

from benchmarks.catalog import Figures
from benchmarks.compare import traffic
from benchmarks.kit import cpu
from benchmarks.kit.counting_receiver import fetch_arrivals, receiver
from benchmarks.kit.installations import running_replica, temp_installation, wait_until_drained
from benchmarks.kit.jobs import DESTINATION, connect, truncate_outbox
from benchmarks.kit.sides import RELAY
from tests.support.installation import Installation
from tests.support.waiting import eventually

NO_STATEMENTS = "100 % without statements"
SHARES = {"off": 1.0, "1 %": 0.01, "100 %": 1.0, NO_STATEMENTS: 1.0}
RATE_PER_S = 100
# Twice the SDK's export interval, so that a round exports about as many spans as it creates.
ROUND_S = 10.0
SLOTS = 64
WARM_UP = 600  # more than the SDK's batch of 512 spans
_INSERT = b"""
INSERT INTO outbox.job (topic, destination, payload, traceparent)
SELECT 'bench', 'bench', to_json(repeat('x', 498)),
       '00-' || md5(n::text) || '-' || left(md5(n::text), 16)
       || CASE WHEN n %% 100 < 100 * %(share)s THEN '-01' ELSE '-00' END
  FROM generate_series(1, %(jobs)s) AS n
"""


def variables(side: str, collector: str) -> Mapping[str, str]:
    """Returns the environment variables that configure a replica for the tracing variant `side`."""
    if side == "off":
        return {}
    return {
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": collector,
        "OTEL_METRICS_EXPORTER": "none",
        "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
        "OTEL_TRACES_SAMPLER_ARG": str(SHARES[side]),
        "RELAY_TRACING_STATEMENTS": "false" if side == NO_STATEMENTS else "true",
    }


async def deliveries_per_cpu_s(
    installation: Installation, connection: psycopg.Connection, url: str, side: str, jobs: int, collector: str
) -> float:
    """Lets one replica deliver `jobs` jobs to `url`, and returns its deliveries per CPU second."""
    truncate_outbox(connection)
    destinations = {DESTINATION: {"url": url, "max_in_flight": SLOTS}}
    installation.environment = {
        **{name: value for name, value in installation.environment.items() if not name.startswith("OTEL_")},
        **variables(side, collector),
    }
    async with running_replica(installation, destinations, log={"level": "warning"}) as replica:
        # Warm up: the first jobs open connections, and the first full batch of spans imports the exporter.
        connection.execute(_INSERT, {"share": 1.0, "jobs": WARM_UP})
        await wait_until_drained(connection, replica)
        if side != "off":
            await eventually(lambda: fetch_arrivals(collector, forget=True)[0], "the first spans", every_s=0.05)
        before_s = _ended_children_s() + cpu.process_cpu_s(replica.process.pid)
        connection.execute(_INSERT, {"share": SHARES[side], "jobs": jobs})
        await wait_until_drained(connection, replica)
    return jobs / (_ended_children_s() - before_s)


def _ended_children_s() -> float:
    """Returns the CPU seconds of all child processes that have exited."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


async def backlog(rounds: int, jobs: int) -> dict[str, list[float]]:
    """Returns each variant's deliveries per CPU second in each round, rotating which variant runs first."""
    found: dict[str, list[float]] = {side: [] for side in SHARES}
    order = list(SHARES)
    async with temp_installation() as installation:
        with receiver(0) as url, receiver(0) as collector, connect(installation.dsn) as connection:
            for _ in range(rounds):
                for side in order:
                    found[side].append(await deliveries_per_cpu_s(installation, connection, url, side, jobs, collector))
                order = [*order[1:], order[0]]
    return found


async def steady(rounds: int) -> dict[str, list[float]]:
    """Like `backlog`, but at a steady rate. Each variant has its own replica and server, which idle between rounds."""
    found: dict[str, list[float]] = {side: [] for side in SHARES}
    order = list(SHARES)
    async with contextlib.AsyncExitStack() as stack:
        collectors = {side: stack.enter_context(receiver(0)) for side in SHARES}
        running = {}
        for side, collector in collectors.items():
            relay = replace(RELAY, environment=variables(side, collector))
            running[side] = await stack.enter_async_context(traffic.start_side(relay, commit_ms=0, processes=1))
        for _ in range(rounds):
            for side in order:
                cost = await traffic.run_round(running[side], RATE_PER_S, ROUND_S)
                found[side].append(1000 / cost.client_ms)
            order = [*order[1:], order[0]]
        for side, collector in collectors.items():
            exports, _ = fetch_arrivals(collector)
            assert (exports == 0) == (side == "off"), f"the variant {side} has exported {exports} times"
    return found


async def measure(*, only: Sequence[str] = ("backlog", "steady"), rounds: int = 9, jobs: int = 10_000) -> Figures:
    """Prints a table for each part."""
    results: dict[str, object] = {"rounds": rounds}
    if "backlog" in only:
        print(f"\n{rounds} paired rounds of {jobs} jobs, {SLOTS} in flight\n")
        results |= {"jobs": jobs, **report(await backlog(rounds, jobs))}
    if "steady" in only:
        print(f"\n{rounds} paired rounds of {ROUND_S:g} s at {RATE_PER_S} jobs per second\n")
        results["steady"] = report(await steady(rounds))
    return results


def report(found: Mapping[str, list[float]]) -> Figures:
    """Prints and returns each variant's median, and its ratio to the variant without tracing."""
    print(f"{'tracing':25}{'deliveries per CPU s':>22}{'vs off':>9}{'min':>8}{'max':>8}")
    results: dict[str, float] = {}
    for side, each in found.items():
        ratios = [traced / off for traced, off in zip(each, found["off"], strict=True)]
        median, ratio = statistics.median(each), statistics.median(ratios)
        print(f"{side:25}{median:22.0f}{ratio:9.2f}{min(ratios):8.2f}{max(ratios):8.2f}")
        name = side.replace(" %", "").replace(" ", "_")
        results[f"deliveries_per_cpu_s_{name}"] = round(median)
        results[f"ratio_{name}"] = round(ratio, 3)
    return results
