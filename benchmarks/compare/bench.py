"""Compares the relay with a textbook queue, bare HTTP loops and other job queues in one run.

CPU times come from the operating system, separately for the client and for PostgreSQL, because wall-clock time is
unreliable on a shared machine. Compare the ratios, since the absolute numbers depend on the machine. A short run uses
smaller sizes, and omits the measurements in sizing.py: large payloads, load, replicas and memory.
"""

import asyncio
import os
import platform
from dataclasses import replace
from typing import Annotated

from benchmarks.catalog import Figures
from benchmarks.compare import deliveries, sizing
from benchmarks.compare.peer_comparison import FULL, QUICK, compare
from benchmarks.kit.counting_receiver import receiver
from benchmarks.kit.drains import DrainRunner
from benchmarks.kit.side_runner import instrumented_postgres
from benchmarks.kit.sides import SKIPPED_PEERS_NOTICE
from benchmarks.produce import insert
from benchmarks.replica import many
from benchmarks.storage import claim_pages
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.scenario import Length


def measure_claim_scaling(postgres: Postgres, *, quick: bool) -> dict[str, object]:
    """Compares the buffer pages that a claim accesses in a large table and in a small table."""
    sizes = claim_pages.QUICK if quick else claim_pages.FULL
    found = asyncio.run(claim_pages.measure_claim_pages(postgres, sizes))
    print(f"\nBuffers per claim of 64 jobs (worst plan), with {sum(sizes.values()):,} waiting or failing jobs:")
    claim_pages.print_table(found)
    return {"claim_buffers_flatness": {name: round(large / small, 2) for name, (small, large) in found.items()}}


def measure(
    *,
    length: Length,
    jobs: Annotated[int | None, "jobs per run; slower systems get fewer (default: 20,000; short run: 3,000)"] = None,
) -> Figures:
    """Runs all comparisons and prints their tables."""
    quick, sizes = length.is_short, length(QUICK, FULL)
    if jobs:
        sizes = replace(sizes, jobs=jobs)
    print(f"{platform.machine()}, {os.cpu_count()} cores, Python {platform.python_version()}, fsync on")
    if SKIPPED_PEERS_NOTICE:
        print(SKIPPED_PEERS_NOTICE)
    with Sandbox() as sandbox, instrumented_postgres(sandbox) as postgres, receiver(0) as url:
        report = compare(sandbox, postgres, url, sizes)
        report |= measure_claim_scaling(postgres, quick=quick)
        report |= asyncio.run(many.measure_scaling(sandbox, postgres, length(10, 30)))
        if not quick:
            drains = DrainRunner(sandbox, postgres, url)
            deliveries.print_table(
                deliveries.measure_deliveries(drains, sizes.jobs // 4, 4096, pairs=3, rounds=1), 4096
            )
            report |= sizing.run_on_shared_server(sandbox, postgres, drains, sizes.jobs, sizing.SECONDS)
    report |= insert.measure()
    if not quick:
        sizing.run_on_own_servers(sizing.SECONDS)
        older = report[f"postgresql_{sizing.OLDER_MAJOR}"] = sizing.run_on_older_major()
        report["faults"] += older.pop("faults")
    return report
