"""Sizing tables for a full run of `bench`, each printed when measured. The `sizing` benchmark runs a subset."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated

from benchmarks.catalog import Figures
from benchmarks.compare import workers
from benchmarks.compare.peer_comparison import QUICK, compare
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.drains import DrainRunner
from benchmarks.kit.side_runner import instrumented_postgres
from benchmarks.kit.sides import RELAY
from benchmarks.kit.steady import measure_steady_state
from benchmarks.produce import producers
from benchmarks.replica import load, many, memory_usage, replicas
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

IN_FLIGHT = (64, 256, 1024)
RESPONSE_S = 0.1
# Requests per slot for the bare loop. This is enough to make ramp-up and ramp-down negligible.
BARE_ROUNDS = 150
OLDER_MAJOR = "15"
SECONDS = 4.0


def measure_old_backlog(drains: DrainRunner, jobs: int) -> dict[str, object]:
    """Measures the WAL per job for a backlog inserted before the last checkpoint, which causes full-page writes."""
    old = drains.deliveries(RELAY, jobs, 500, checkpoint=True)
    print(f"\nA backlog older than the last checkpoint writes {old.wal_bytes / old.jobs:.0f} WAL bytes per job, "
          "including full-page writes.", flush=True)  # fmt: skip
    return {"wal_bytes_per_job_after_a_checkpoint": round(old.wal_bytes / old.jobs)}


def under_load(sandbox: Sandbox, postgres: Postgres, seconds: float) -> None:
    """Prints the commit-to-receiver latency at several fractions of a replica's maximum throughput."""
    print("\nCommit-to-receiver latency under load, as a fraction of maximum throughput:")
    print(f"{'':28}{'load':>8}{'jobs/s':>8}{'p50 ms':>8}{'p99 ms':>8}{'p99.9 ms':>10}")
    for loaded in load.measure_under_load(sandbox, postgres, seconds):
        print(f"{loaded.mode:28}{loaded.share:8.2f}{loaded.share * loaded.max_per_s:8.0f}{loaded.percentile(50):8.1f}"
              f"{loaded.percentile(99):8.1f}{loaded.percentile(99.9):10.1f}", flush=True)  # fmt: skip


def slow_receivers(sandbox: Sandbox, postgres: Postgres, seconds: float) -> dict[str, object]:
    """Compares throughput to a 100 ms receiver with the ideal and with bare aiohttp, at several concurrencies."""
    print("\nThroughput to a receiver that responds in 100 ms:")
    print(f"{'in flight':>10}{'jobs/s':>8}{'vs ideal':>10}{'vs bare':>9}{'CPU cores':>11}")
    vs_ideal, vs_bare = {}, {}
    for slots in IN_FLIGHT:
        ours = measure_steady_state(sandbox, postgres, RELAY, slots, RESPONSE_S, seconds)
        with receiver(1000 * RESPONSE_S) as url:
            bare = DrainRunner(sandbox, postgres, url).bare("aiohttp", BARE_ROUNDS * slots, 500, slots)
        vs_ideal[slots], vs_bare[slots] = round(ours.vs_ideal, 3), round(ours.per_s * bare.wall_s / bare.jobs, 3)
        print(f"{slots:10}{ours.per_s:8.0f}{ours.vs_ideal:10.2f}{vs_bare[slots]:9.2f}{ours.client_core:11.2f}",
              flush=True)  # fmt: skip
    return {"of_ideal_with_100_ms": vs_ideal, "of_bare_with_100_ms": vs_bare}


def memory(sandbox: Sandbox, postgres: Postgres) -> None:
    """Prints a replica's memory usage with a backlog, with many requests in flight, and with large payloads."""
    print(f"\nResident memory of a replica, in MiB:\n{'':44}{'idle':>6}{'peak':>6}")
    for usage in memory_usage.measure_memory(sandbox, postgres):
        print(f"{usage.case:44}{usage.idle_mib:6.0f}{usage.peak_mib:6.0f}", flush=True)


def run_on_shared_server(
    sandbox: Sandbox, postgres: Postgres, drains: DrainRunner, jobs: int, seconds: float
) -> dict[str, object]:
    """Runs the sizing measurements that can share the given PostgreSQL server."""
    report = measure_old_backlog(drains, jobs)
    under_load(sandbox, postgres, seconds)
    report |= slow_receivers(sandbox, postgres, seconds)
    many.print_table(asyncio.run(many.measure_destinations(sandbox, postgres, seconds)))
    memory(sandbox, postgres)
    return report


def run_on_own_servers(seconds: float) -> None:
    """Runs the sizing measurements that start their own PostgreSQL servers."""
    producers.print_table(asyncio.run(producers.notify()))
    workers.print_table(workers.measure_workers(seconds))
    replicas.table(seconds)


def run_on_older_major() -> Figures:
    """Compares the relay with its peers on an older PostgreSQL, using the sizes of a short run plus `race`."""
    print(f"\n\nPostgreSQL {OLDER_MAJOR}")
    with Sandbox() as sandbox, instrumented_postgres(sandbox, major=OLDER_MAJOR) as postgres, receiver(0) as url:
        return compare(sandbox, postgres, url, replace(QUICK, race=True))


def measure(
    *,
    only: Sequence[str] = ("slow", "batches", "memory", "load"),
    seconds: Annotated[float, "duration of each measurement"] = SECONDS,
) -> Figures:
    """Prints the sizing tables that have no benchmark of their own. Only the part `slow` also returns results."""
    results: Figures = {}
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres:
        parts = {
            "slow": lambda: slow_receivers(sandbox, postgres, seconds),
            "batches": lambda: workers.print_table(workers.measure_workers(seconds)),
            "memory": lambda: memory(sandbox, postgres),
            "load": lambda: under_load(sandbox, postgres, seconds),
        }
        for name in only:
            results |= parts[name]() or {}
    return results
