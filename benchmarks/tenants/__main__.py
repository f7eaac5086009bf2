"""`python -m benchmarks.tenants [--quick] [--json] [--only NAME]`: what 100,000 endpoints of 20,000 tenants cost.

A tenth of the endpoints refuse connections or hang, and have backlogs. Each measurement takes a new copy of that
database, and of one with ten endpoints for its baseline. The receivers check the owner, signature and order of every
request. The exit code is 1 if a limit is missed, or if a job is leaked, lost or out of order.

The measurement `hosts` has databases of its own, in which each endpoint is on another host and speaks TLS.

The short form has a tenth of the size, and expects a noisy machine: it lets a p99 exceed its baseline by 50 ms, and
does not wait for the disk. No measurement is repeated.
"""

import argparse
import asyncio
import contextlib
import json
import sys
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import asdict, dataclass, field

from benchmarks.tenants import costs, load
from benchmarks.tenants.figures import HEADING, LIMITS, MEMORY, Figure, most_mib_for_hosts
from benchmarks.tenants.plan import FULL, QUICK, Plan
from benchmarks.tenants.receivers import receivers
from benchmarks.tenants.seed import TEN, Population
from benchmarks.tenants.side import Side, Template, template
from benchmarks.tls import Chain
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.sink import allow_all_files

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
_OPTIONS = {"shared_preload_libraries": "pg_stat_statements", "shared_buffers": "512MB", "max_wal_size": "8GB"}


@dataclass
class Run:
    """The figures so far."""

    plan: Plan
    figures: dict[str, Figure] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=lambda: {"delivered": 0, "leaked": 0, "lost": 0, "inversions": 0})
    memory_mib: float = 0.0
    hosts_memory_mib: float = 0.0

    async def measure(self, name: str, templates: Sequence[Template], begun: asyncio.Event | None = None) -> None:
        """Takes one measurement of a case and its baseline. Sets `begun` when it needs no receiver."""
        began_s = time.monotonic()
        async with self._sides(*templates) as (case, baseline):
            if name == "idle":
                await asyncio.gather(case.start(), baseline.start())
            if begun:
                begun.set()
            found = await _MEASUREMENTS[name](self.plan, case, baseline)
        for figure in found:
            self.figures[figure.name] = figure
            print(f"{figure}   took {time.monotonic() - began_s:.0f} s", flush=True)

    def faults(self) -> list[str]:
        """What does not hold."""
        missed = [each for each in self.figures.values() if not each.holds(noisy=self.plan.noisy)]
        for_hosts = most_mib_for_hosts(self.plan.hosts)
        too_much = self.hosts_memory_mib > for_hosts
        return [
            *(
                f"{each.name} is {each.ratio:.2f} times its baseline; limit: {LIMITS[each.name].bound}"
                for each in missed
            ),
            *([f"a replica had {self.memory_mib:.0f} MiB; limit: {MEMORY.bound}"] * (self.memory_mib > MEMORY.bound)),
            *([f"a replica had {self.hosts_memory_mib:.0f} MiB for its hosts; limit: {for_hosts:.0f}"] * too_much),
            *(f"{name}: {self.counts[name]}" for name in ("leaked", "lost", "inversions") if self.counts[name]),
        ]

    @contextlib.asynccontextmanager
    async def _sides(self, ours: Template, other: Template) -> AsyncIterator[tuple[Side, Side]]:
        async with ours.copy() as case, other.copy() as baseline:
            yield case, baseline
        if case.population.hosts:
            self.hosts_memory_mib = case.peak_mib
        else:
            self.memory_mib = max(self.memory_mib, case.peak_mib)
        for side in (case, baseline):
            self.counts["delivered"] += side.ledger.arrived
            self.counts["leaked"] += side.ledger.leaked
            self.counts["inversions"] += side.ledger.inversions
            self.counts["lost"] += max(0, side.expected - side.ledger.arrived)


async def _run(sandbox: Sandbox, postgres: Postgres, plan: Plan, names: Sequence[str]) -> Run:
    print(HEADING, flush=True)
    run = Run(plan)
    if plain := [name for name in names if name != "hosts"]:
        await _on_shared_hosts(run, sandbox, postgres, plain)
    if "hosts" in names:
        await _on_hosts_of_their_own(run, sandbox, postgres)
    return run


async def _on_shared_hosts(run: Run, sandbox: Sandbox, postgres: Postgres, names: Sequence[str]) -> None:
    async with receivers() as of_many, receivers() as of_ten, asyncio.TaskGroup() as group:
        templates = (
            await template(sandbox, postgres, "many", run.plan.population, of_many),
            await template(sandbox, postgres, "ten", TEN, of_ten),
        )
        # Idle replicas disturb nobody, and their statements are counted, not timed. So the others need not wait.
        if "idle" in names:
            begun = asyncio.Event()
            group.create_task(run.measure("idle", templates, begun))
            await begun.wait()
        for name in names:
            if name != "idle":
                await run.measure(name, templates)


async def _on_hosts_of_their_own(run: Run, sandbox: Sandbox, postgres: Postgres) -> None:
    chain, population = Chain.issue(sandbox.path), Population(tenants=0, solos=1, broken=False, hosts=run.plan.hosts)
    async with receivers(chain) as keeping, receivers(chain, closes=True) as closing:
        templates = (
            await template(sandbox, postgres, "hosts", population, keeping),
            await template(sandbox, postgres, "one_host", TEN, closing),
        )
        await run.measure("hosts", templates)


def main() -> int:
    """Prints the figures; the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--json", action="store_true", help="end with a line of JSON")
    parser.add_argument("--only", nargs="+", choices=_MEASUREMENTS, help="`backlog` measures both p99s")
    arguments = parser.parse_args()
    plan = QUICK if arguments.quick else FULL
    options = {**_OPTIONS, "fsync": "off" if plan.noisy else "on"}
    allow_all_files()
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=options) as postgres:
        run = asyncio.run(_run(sandbox, postgres, plan, arguments.only or list(_MEASUREMENTS)))
    print(f"{'memory':22}{run.memory_mib:10.0f}{'':10} {MEMORY.unit}")
    if run.hosts_memory_mib:
        print(f"{'hosts_memory':22}{run.hosts_memory_mib:10.0f}{'':10} {'MiB':11}{most_mib_for_hosts(plan.hosts):6.0f}")
    print("  ".join(f"{name} {number}" for name, number in run.counts.items()))
    faults = run.faults()
    for sentence in faults:
        print(f"FAILED: {sentence}")
    if arguments.json:
        result = {"ok": not faults, "faults": faults, **asdict(plan.population)}
        result["ratios"] = {name: round(each.ratio, 2) for name, each in run.figures.items()}
        result["measured"] = {
            name: [round(each.case, 2), round(each.baseline, 2)] for name, each in run.figures.items()
        }
        result["hosts_memory_mib"] = round(run.hosts_memory_mib)
        print(json.dumps({**result, "memory_mib": round(run.memory_mib), **run.counts}))
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
