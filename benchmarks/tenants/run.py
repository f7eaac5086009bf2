"""Measures the cost of 100,000 endpoints that belong to 20,000 tenants.

A tenth of the endpoints refuse connections or hang, and have backlogs. Each measurement uses a new copy of that
database, and a copy of a database with ten endpoints as its baseline. The receivers check the owner, signature and
order of every request. The run fails if a job is lost, arrives out of order, or leaks to the wrong receiver.

The part `backlog` measures the p99 latency of a quiet tenant and of a quiet destination. The part `hosts` uses separate
databases, in which each endpoint is on a different host and uses TLS.

A short run is a tenth of the size, and disables fsync.
"""

import asyncio
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field

from benchmarks.catalog import Figures
from benchmarks.kit.comparison import HEADING, Comparison, to_results
from benchmarks.kit.ledger import report_totals
from benchmarks.kit.tls import CertChain
from benchmarks.tenants import costs, load
from benchmarks.tenants.database import Template, template
from benchmarks.tenants.plan import LONG, SHORT, Plan
from benchmarks.tenants.receivers import receivers
from benchmarks.tenants.seed import TEN_ENDPOINTS, Population
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.scenario import Length
from tests.support.sink import raise_open_file_limit

_MEASUREMENTS = {
    "idle": costs.idle,
    "insert": costs.inserts,
    "start": costs.starts,
    "status": costs.statuses,
    "scrape": costs.scrapes,
    "deliveries": load.deliveries,
    "backlog": load.backlog,
    "hosts": load.hosts,
}
PARTS = tuple(_MEASUREMENTS)
_OPTIONS = {"shared_preload_libraries": "pg_stat_statements", "shared_buffers": "512MB", "max_wal_size": "8GB"}


@dataclass
class _Results:
    """The results so far. `peaks_mib` has the peak memory of the measured (non-baseline) replica in each part."""

    plan: Plan
    comparisons: list[Comparison] = field(default_factory=list)
    totals: Counter[str] = field(default_factory=Counter)
    peaks_mib: dict[str, float] = field(default_factory=dict)

    async def add(self, name: str, ours: Template, other: Template, begun: asyncio.Event | None = None) -> None:
        """Runs one measurement on a case and its baseline. Sets `begun` once setup no longer needs the receivers."""
        async with ours.copy() as case, other.copy() as baseline:
            if name == "idle":
                await asyncio.gather(case.start(), baseline.start())
            if begun:
                begun.set()
            found = await _MEASUREMENTS[name](self.plan, case, baseline)
        print(*found, sep="\n", flush=True)
        self.comparisons += found
        self.peaks_mib[name] = case.peak_mib
        for side in (case, baseline):
            self.totals.update(side.ledger.counts())


async def measure(*, length: Length, only: Sequence[str] = PARTS) -> Figures:
    """Runs the selected parts, and prints and returns their results."""
    plan = length(SHORT, LONG)
    results, options = _Results(plan), {**_OPTIONS, "fsync": "off" if plan.noisy else "on"}
    raise_open_file_limit()
    print(HEADING, flush=True)
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=options) as postgres:
        if plain := [name for name in only if name != "hosts"]:
            await _on_shared_hosts(results, sandbox, postgres, plain)
        if "hosts" in only:
            await _on_distinct_hosts(results, sandbox, postgres)
    for_hosts = results.peaks_mib.pop("hosts", 0)
    memory = {"memory_mib": round(max(results.peaks_mib.values(), default=0)), "hosts_memory_mib": round(for_hosts)}
    for name, mib in memory.items():
        if mib:
            print(f"{name:22}{mib:10}")
    return {**asdict(plan.population), **to_results(results.comparisons), **memory, **report_totals(results.totals)}


async def _on_shared_hosts(results: _Results, sandbox: Sandbox, postgres: Postgres, names: Sequence[str]) -> None:
    async with receivers() as many_receivers, receivers() as ten_receivers, asyncio.TaskGroup() as group:
        many = await template(sandbox, postgres, "many", results.plan.population, many_receivers)
        ten = await template(sandbox, postgres, "ten", TEN_ENDPOINTS, ten_receivers)
        # The other parts can run concurrently with `idle`: idle replicas add no noticeable load, and counting their
        # statements does not depend on timing.
        if "idle" in names:
            begun = asyncio.Event()
            group.create_task(results.add("idle", many, ten, begun))
            await begun.wait()
        for name in names:
            if name != "idle":
                await results.add(name, many, ten)


async def _on_distinct_hosts(results: _Results, sandbox: Sandbox, postgres: Postgres) -> None:
    chain = CertChain.issue(sandbox.path)
    population = Population(tenants=0, solos=1, broken=False, hosts=results.plan.hosts)
    async with receivers(chain) as keeping, receivers(chain, closes=True) as closing:
        hosts = await template(sandbox, postgres, "hosts", population, keeping)
        await results.add("hosts", hosts, await template(sandbox, postgres, "one_host", TEN_ENDPOINTS, closing))
