"""Measures the cost of serving 32 databases on two servers with one replica.

Each measurement uses new databases and replicas, and alternates with its baseline. The run fails if a job is lost,
arrives out of order, or carries the wrong database name. `memory` reports the peak over all parts, and also runs
`in_flight` to generate load. A short run has 8 databases and fewer jobs, and disables fsync.
"""

import asyncio
import contextlib
from collections.abc import Sequence

from benchmarks.catalog import Figures
from benchmarks.kit.comparison import HEADING, to_results
from benchmarks.kit.ledger import report_totals
from benchmarks.kit.side_runner import OPTIONS, instrumented_postgres
from benchmarks.multidb import measurements
from benchmarks.multidb.plan import LONG, SHORT, Plan
from benchmarks.multidb.servers import Servers
from relay.local.sandbox import Sandbox
from tests.support.scenario import Length
from tests.support.sink import raise_open_file_limit

_COMPARED = {
    "cpu": measurements.cpu_time,
    "deliveries": measurements.deliveries,
    "quiet": measurements.quiet,
    "silent": measurements.silent,
}
PARTS = (*_COMPARED, "in_flight", "connections", "memory")


async def measure(*, length: Length, only: Sequence[str] = PARTS) -> Figures:
    """Runs the selected parts, and prints and returns their results."""
    plan = length(SHORT, LONG)
    options = {**OPTIONS, "fsync": "off" if plan.noisy else "on"}
    raise_open_file_limit()
    with contextlib.ExitStack() as stack:
        sandboxes = [stack.enter_context(Sandbox()) for _ in range(2)]
        servers = Servers(
            sandboxes[0], [stack.enter_context(instrumented_postgres(each, options=options)) for each in sandboxes]
        )
        results = await _run_parts(servers, plan, only)
    return {"databases": plan.databases, **results, **report_totals(servers.totals)}


async def _run_parts(servers: Servers, plan: Plan, only: Sequence[str]) -> Figures:
    comparisons, counts, idle_started = [], {}, asyncio.Event()

    async def count_idle_connections() -> None:
        counts["connections"] = await measurements.connections(servers, plan, idle_started)

    print(HEADING, flush=True)
    async with asyncio.TaskGroup() as group:
        # The other parts can run during this part's idle minute: idle replicas add no noticeable load, and counting
        # connections does not depend on timing.
        if "connections" in only:
            group.create_task(count_idle_connections())
            await idle_started.wait()
        for name, compare in _COMPARED.items():
            if name in only:
                comparisons.append(await compare(servers, plan))
                print(comparisons[-1], flush=True)
        if "in_flight" in only or "memory" in only:
            counts["in_flight"] = await measurements.in_flight(servers, plan)
    if servers.memory_mib:
        counts["memory"] = round(servers.memory_mib)
    for name, number in counts.items():
        print(f"{name:22}{number:10}{' MiB' if name == 'memory' else ''}")
    return {**to_results(comparisons), **counts}
