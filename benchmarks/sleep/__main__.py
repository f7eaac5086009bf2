"""`python -m benchmarks.sleep [--quick] [--json] [--only NAME]`: two replicas with 1,000 databases that sleep.

They are on one server with 200 connections, and 20 of them are busy. The exit code is 1 if a limit is missed, or if a
job is lost, out of order, or has the name of another database.

The short form has 100 databases, and does not wait for the disk. It expects a noisy machine, so it only prints the
times and the ratio, and fails by the counts alone.
"""

import argparse
import asyncio
import json
import sys
import time
from collections.abc import Collection
from dataclasses import dataclass, field

from benchmarks.sleep import parts
from benchmarks.sleep.fleet import Site
from benchmarks.sleep.plan import FULL, MAX_CONNECTIONS, QUICK, REPLICAS
from benchmarks.sleep.watch import refused
from benchmarks.tenants.side import peak_mib
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.sink import allow_all_files

_PARTS = ("cpu", "deliveries", "wake", "visit", "herd", "memory")
_OPTIONS = {
    "max_connections": str(MAX_CONNECTIONS),
    "log_connections": "on",
    "max_wal_size": "8GB",
    "checkpoint_timeout": "1h",
}


@dataclass
class Run:
    """The figures so far. `measured` has the two numbers behind some: case and baseline, or one for each replica."""

    site: Site
    figures: dict[str, float] = field(default_factory=dict)
    measured: dict[str, list[float]] = field(default_factory=dict)
    _began_s: float = field(default_factory=time.monotonic)

    async def measure(self, names: Collection[str]) -> None:
        """Takes these measurements. `memory` brings the herd, in which every database is awake."""
        site, plan = self.site, self.site.plan
        print(f"{'':20}{'result':>10}", flush=True)
        await site.prepare()
        await site.copy(plan.names)
        self._say(f"{plan.databases} databases are created")
        baseline = await self._baseline() if "deliveries" in names else None
        async with site.fleet(plan.names) as fleet:
            self._say(f"both replicas have visited all, and {len(fleet.watch.awake_s)} were seen awake")
            if "cpu" in names:
                replica_ms, server_ms = await parts.visit_cpu(fleet)
                self._figure("visit_cpu_replica", replica_ms)
                self._figure("visit_cpu_server", server_ms)
            if baseline is not None:
                case = await parts.deliveries(fleet)
                self._say(f"{case:.0f} jobs a second with all databases listed")
                self._figure("deliveries", case / baseline, case, baseline)
            if "wake" in names:
                self._figure("wake", await parts.wake(fleet))
            if "visit" in names:
                self._figure("visit", await parts.visit(fleet))
            if "herd" in names or "memory" in names:
                self._figure("herd", await parts.herd(fleet))
                peaks = [peak_mib(replica.process.pid) for replica in fleet.replicas]
                self._figure("memory", max(peaks), *peaks)
        most = [site.connections[name] for name in REPLICAS]
        self._figure("connections", max(most), *most)
        self._figure("refused", refused(site.log))

    def faults(self) -> list[str]:
        """What does not hold."""
        site, limits = self.site, self.site.plan.limits
        judged = [name for name in self.figures if not (site.plan.noisy and limits[name].timed)]
        missed = [name for name in judged if not limits[name].holds(self.figures[name])]
        return [
            *(f"{name}: {self.figures[name]:g}; limit: {limits[name].bound}" for name in missed),
            *(f"{name}: {number}" for name, number in site.totals.items() if number and name != "delivered"),
            *(f"{event} was logged {number} times" for event, number in site.logged.items() if "_crashed" in event),
        ]

    async def _baseline(self) -> float:
        busy = self.site.plan.names[: self.site.plan.busy]
        async with self.site.fleet(busy) as fleet:
            per_s = await parts.deliveries(fleet)
        assert per_s, "the baseline has delivered nothing"
        self._say(f"{per_s:.0f} jobs a second with only the busy databases listed")
        await self.site.copy(busy)  # so that the case, too, begins with empty tables
        return per_s

    def _say(self, sentence: str) -> None:
        print(f"  after {time.monotonic() - self._began_s:.0f} s: {sentence}", flush=True)

    def _figure(self, name: str, figure: float, *behind: float) -> None:
        self.figures[name], limit = round(figure, 3), self.site.plan.limits[name]
        if behind:
            self.measured[name] = [round(each, 1) for each in behind]
        note = " and ".join(f"{each:.0f}" for each in behind)
        print(f"{name:20}{round(figure, 2):10g} {limit.unit:4}   {note}".rstrip(), flush=True)


def main() -> int:
    """Prints the figures; the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--json", action="store_true", help="end with a line of JSON")
    parser.add_argument("--only", nargs="+", choices=_PARTS, default=_PARTS)
    arguments = parser.parse_args()
    plan = QUICK if arguments.quick else FULL
    allow_all_files()
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=_OPTIONS) as server:
        site = Site(sandbox, server, plan)
        run = Run(site)
        asyncio.run(run.measure(arguments.only))
        server.kill()  # its files are removed next, so there is nothing to write out
    print("  ".join(f"{name} {number}" for name, number in (*site.totals.items(), *site.logged.items())))
    faults = run.faults()
    for sentence in faults:
        print(f"FAILED: {sentence}")
    if arguments.json:
        result = {"ok": not faults, "faults": faults, "databases": plan.databases}
        print(json.dumps({**result, **run.figures, "measured": run.measured, "logged": site.logged, **site.totals}))
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
