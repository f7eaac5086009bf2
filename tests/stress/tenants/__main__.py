"""`python -m tests.stress.tenants [--quick] [--json] [--only NAME]`: what 100,000 endpoints of 20,000 tenants cost.

A tenth of the endpoints refuse connections or hang, and have backlogs. Each measurement takes a new copy of that
database, and of one with ten endpoints for its baseline. The receivers check the owner, signature and order of every
request. The exit code is 1 if a must is missed, or if a job is leaked, lost or out of order.

The short form has a tenth of the size, and expects a noisy machine: it repeats a measurement that misses, lets a p99
exceed its baseline by 50 ms, and does not wait for the disk.
"""

import argparse
import asyncio
import contextlib
import json
import sys
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import asdict, dataclass, field

from relay.local.sandbox import Sandbox
from tests.stress.tenants import costs, load
from tests.stress.tenants.figures import HEADING, LIMITS, MEMORY, Figure
from tests.stress.tenants.plan import FULL, QUICK, Plan
from tests.stress.tenants.seed import TEN
from tests.stress.tenants.side import Side, Template, template
from tests.support.postgres import Postgres

_MEASUREMENTS = {
    "idle": costs.idle,
    "insert": costs.inserts,
    "start": costs.starts,
    "status": costs.statuses,
    "scrape": costs.scrapes,
    "deliveries": load.deliveries,
    "backlog": load.backlog,
}
_OPTIONS = {"shared_preload_libraries": "pg_stat_statements", "shared_buffers": "512MB", "max_wal_size": "8GB"}


@dataclass
class Run:
    """The figures so far. The counts include those of a measurement that was repeated."""

    plan: Plan
    templates: Sequence[Template]
    figures: dict[str, Figure] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=lambda: {"delivered": 0, "leaked": 0, "lost": 0, "inversions": 0})
    memory_mib: float = 0.0

    async def measure(self, name: str, begun: asyncio.Event | None = None) -> bool:
        """Takes one measurement, and returns whether its figures hold. Sets `begun` when it needs no receiver."""
        began_s = time.monotonic()
        async with self._sides() as (case, baseline):
            if name == "idle":
                await asyncio.gather(case.start(), baseline.start())
            if begun:
                begun.set()
            found = await _MEASUREMENTS[name](self.plan, case, baseline)
        for figure in found:
            self.figures[figure.name] = figure
            print(f"{figure}   took {time.monotonic() - began_s:.0f} s", flush=True)
        return all(figure.holds(noisy=self.plan.noisy) for figure in found)

    def faults(self) -> list[str]:
        """What does not hold."""
        missed = [each for each in self.figures.values() if not each.holds(noisy=self.plan.noisy)]
        return [
            *(f"{each.name} is {each.ratio:.2f} times its baseline; must: {LIMITS[each.name].must}" for each in missed),
            *([f"a replica had {self.memory_mib:.0f} MiB; must: {MEMORY.must}"] * (self.memory_mib > MEMORY.must)),
            *(f"{name}: {self.counts[name]}" for name in ("leaked", "lost", "inversions") if self.counts[name]),
        ]

    @contextlib.asynccontextmanager
    async def _sides(self) -> AsyncIterator[tuple[Side, Side]]:
        many, ten = self.templates
        async with many.copy() as case, ten.copy() as baseline:
            yield case, baseline
        self.memory_mib = max(self.memory_mib, case.peak_mib)
        for side in (case, baseline):
            self.counts["delivered"] += side.ledger.arrived
            self.counts["leaked"] += side.ledger.leaked
            self.counts["inversions"] += side.ledger.inversions
            self.counts["lost"] += max(0, side.expected - side.ledger.arrived)


async def _run(sandbox: Sandbox, postgres: Postgres, plan: Plan, names: Sequence[str]) -> Run:
    async with (
        template(sandbox, postgres, "many", plan.population) as many,
        template(sandbox, postgres, "ten", TEN) as ten,
    ):
        print(HEADING, flush=True)
        run, held = Run(plan, (many, ten)), {}
        # Idle replicas disturb nobody, and their statements are counted, not timed. So the others need not wait.
        async with asyncio.TaskGroup() as group:
            begun = asyncio.Event()
            idle = group.create_task(run.measure("idle", begun)) if "idle" in names else None
            if idle:
                await begun.wait()
            for name in names:
                if name != "idle":
                    held[name] = await run.measure(name)
        held["idle"] = idle is None or idle.result()
        for name, holds in held.items():
            if plan.noisy and not holds:
                await run.measure(name)
        return run


def main() -> int:
    """Prints the figures; the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--json", action="store_true", help="end with a line of JSON")
    parser.add_argument("--only", nargs="+", choices=_MEASUREMENTS, help="`backlog` measures both p99s")
    arguments = parser.parse_args()
    plan = QUICK if arguments.quick else FULL
    options = {**_OPTIONS, "fsync": "off" if plan.noisy else "on"}
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=options) as postgres:
        run = asyncio.run(_run(sandbox, postgres, plan, arguments.only or list(_MEASUREMENTS)))
    print(f"{'memory':22}{run.memory_mib:10.0f}{'':10} {MEMORY.unit:11}{MEMORY.must:6}{MEMORY.aim:6}")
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
        print(json.dumps({**result, "memory_mib": round(run.memory_mib), **run.counts}))
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
