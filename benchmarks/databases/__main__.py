"""`python -m benchmarks.databases [--quick] [--json] [--only NAME]`: what one replica costs with 32 databases.

They are on two servers. Each measurement has new databases and replicas, and takes turns with its baseline. The exit
code is 1 if a limit is missed, or if a job is lost, out of order, or has the name of another database.

The short form has 8 databases and fewer jobs, and does not wait for the disk. It expects a noisy machine, so it only
prints the ratios, and fails by the counts alone.
"""

import argparse
import asyncio
import contextlib
import json
import statistics
import sys
import time
from collections.abc import Collection
from dataclasses import dataclass, field

from benchmarks.databases import rows
from benchmarks.databases.plan import COUNTS, FULL, QUICK, RATIOS, SILENT_WITHIN_MS, Plan
from benchmarks.databases.side import Site
from benchmarks.stage import OPTIONS, watched
from benchmarks.tenants.figures import HEADING
from relay.local.sandbox import Sandbox
from tests.support.sink import allow_all_files

_COMPARISONS = {"cpu": rows.cpu_time, "deliveries": rows.deliveries, "quiet": rows.quiet, "silent": rows.silent}


@dataclass
class Run:
    """The figures so far: for each ratio also the medians of its case and its baseline."""

    site: Site
    plan: Plan
    ratios: dict[str, float] = field(default_factory=dict)
    measured: dict[str, list[float]] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=dict)

    async def measure(self, names: Collection[str]) -> None:
        """Takes these measurements. `memory` is the peak of all of them, and brings one with load if it is alone."""
        print(HEADING, flush=True)
        async with asyncio.TaskGroup() as group:
            # Idle replicas disturb nobody, and their connections are counted, not timed. So the others need not wait.
            if "connections" in names:
                resting = asyncio.Event()
                group.create_task(self._rest(resting))
                await resting.wait()
            for name in _COMPARISONS:
                if name in names:
                    await self._compare(name)
            if "in_flight" in names or "memory" in names:
                self._count("in_flight", await rows.in_flight(self.site, self.plan))
        if self.site.memory_mib:
            self._count("memory", round(self.site.memory_mib))

    def faults(self) -> list[str]:
        """What does not hold."""
        missed = [] if self.plan.noisy else [name for name in self.ratios if not self._holds(name)]
        too_many = [name for name, number in self.counts.items() if number > COUNTS[name].bound]
        return [
            *(f"{name} is {self.ratios[name]:.2f} times its baseline; limit: {RATIOS[name].bound}" for name in missed),
            *(f"{name}: {self.counts[name]}; limit: {COUNTS[name].bound}" for name in too_many),
            *(f"{name}: {number}" for name, number in self.site.totals.items() if number and name != "delivered"),
        ]

    def _holds(self, name: str) -> bool:
        limit, ratio, (case, _) = RATIOS[name], self.ratios[name], self.measured[name]
        if limit.at_least:
            return ratio >= limit.bound
        return ratio <= limit.bound or (name == "silent" and case <= SILENT_WITHIN_MS)

    async def _rest(self, resting: asyncio.Event) -> None:
        self._count("connections", await rows.connections(self.site, self.plan, resting))

    async def _compare(self, name: str) -> None:
        began_s, limit = time.monotonic(), RATIOS[name]
        turns = await _COMPARISONS[name](self.site, self.plan)
        case, baseline = self.measured[name] = [round(statistics.median(each), 2) for each in zip(*turns, strict=True)]
        # The ratio is taken in each turn, since the machine's speed varies.
        ratios = [ours / other for ours, other in turns]
        ratio = self.ratios[name] = round(statistics.median(ratios), 3)
        print(
            f"{name:22}{case:10.1f}{baseline:10.1f} {limit.unit:5}{ratio:6.2f}"
            f"   turns from {min(ratios):.2f} to {max(ratios):.2f}, took {time.monotonic() - began_s:.0f} s",
            flush=True,
        )

    def _count(self, name: str, number: int) -> None:
        self.counts[name], limit = number, COUNTS[name]
        print(f"{name:22}{number:10}{'':10} {limit.unit}", flush=True)


def main() -> int:
    """Prints the figures; the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--json", action="store_true", help="end with a line of JSON")
    parser.add_argument("--only", nargs="+", choices=[*RATIOS, *COUNTS], default=[*RATIOS, *COUNTS])
    arguments = parser.parse_args()
    plan = QUICK if arguments.quick else FULL
    options = {**OPTIONS, "fsync": "off" if plan.noisy else "on"}
    allow_all_files()
    with contextlib.ExitStack() as stack:
        sandboxes = [stack.enter_context(Sandbox()) for _ in range(2)]
        site = Site(sandboxes[0], [stack.enter_context(watched(each, options=options)) for each in sandboxes])
        run = Run(site, plan)
        asyncio.run(run.measure(arguments.only))
    print("  ".join(f"{name} {number}" for name, number in site.totals.items()))
    faults = run.faults()
    for sentence in faults:
        print(f"FAILED: {sentence}")
    if arguments.json:
        result = {"ok": not faults, "faults": faults, "databases": plan.databases}
        print(json.dumps({**result, "ratios": run.ratios, "measured": run.measured, **run.counts, **site.totals}))
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
