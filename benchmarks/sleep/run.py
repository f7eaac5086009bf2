"""Measures two replicas that serve 1,000 mostly sleeping databases.

The databases share one server with 200 connections, and 20 of them are busy. The run fails if a job is lost, arrives
out of order, or carries the wrong database name. `memory` also runs `herd`, which gives every database jobs. A short
run has 100 databases, and disables fsync.
"""

from collections.abc import Sequence

from benchmarks.catalog import Figures
from benchmarks.kit.ledger import report_totals
from benchmarks.sleep import measurements
from benchmarks.sleep.connection_monitor import count_rejected
from benchmarks.sleep.plan import LONG, MAX_CONNECTIONS, SHORT
from benchmarks.sleep.server import Server
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.scenario import Length
from tests.support.sink import raise_open_file_limit

PARTS = ("cpu", "deliveries", "wake", "visit", "herd", "memory")
_OPTIONS = {
    "max_connections": str(MAX_CONNECTIONS),
    "log_connections": "on",
    "max_wal_size": "8GB",
    "checkpoint_timeout": "1h",
}


async def measure(*, length: Length, only: Sequence[str] = PARTS) -> Figures:
    """Runs the selected parts, and prints and returns their results."""
    plan = length(SHORT, LONG)
    raise_open_file_limit()
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=_OPTIONS) as postgres:
        server = Server(sandbox, postgres, plan)
        await server.prepare()
        await server.copy(plan.names)
        print(f"  {plan.databases} databases are created", flush=True)
        results = await _run_parts(server, only)
        postgres.kill()  # the data is deleted next, so skip the shutdown checkpoint
    return {"databases": plan.databases, **results, "logged": server.logged, **report_totals(server.totals)}


async def _run_parts(server: Server, only: Sequence[str]) -> Figures:
    results: Figures = {"measured": {}}

    def add(name: str, result: float, unit: str = "", *components: float) -> None:
        """Records and prints a result. `components` are the case and baseline values, or one value per replica."""
        results[name] = round(result, 3)
        if components:
            results["measured"][name] = [round(each, 1) for each in components]
        note = " and ".join(f"{each:.0f}" for each in components)
        print(f"{name:20}{round(result, 2):10g} {unit:4}   {note}".rstrip(), flush=True)

    baseline = await _baseline(server) if "deliveries" in only else None
    async with server.listed(server.plan.names) as listed:
        print(
            f"  both replicas have visited every database, and {len(listed.monitor.awake_s)} were seen awake",
            flush=True,
        )
        if "cpu" in only:
            replica_ms, server_ms = await measurements.visit_cpu(listed)
            add("visit_cpu_replica", replica_ms, "ms")
            add("visit_cpu_server", server_ms, "ms")
        if baseline is not None:
            case = await measurements.deliveries(listed)
            add("deliveries", case / baseline, "x", case, baseline)
        if "wake" in only:
            add("wake", await measurements.wake(listed), "ms")
        if "visit" in only:
            add("visit", await measurements.visit(listed), "s")
        if "herd" in only or "memory" in only:
            add("herd", await measurements.herd(listed), "s")
            peaks = [replica.peak_mib() for replica in listed.ledger.replicas]
            add("memory", max(peaks), "MiB", *peaks)
    add("connections", max(server.connections.values()), "", *server.connections.values())
    add("refused", count_rejected(server.log))
    return results


async def _baseline(server: Server) -> float:
    """Returns the baseline throughput, with only the busy databases listed."""
    busy = server.plan.names[: server.plan.busy]
    async with server.listed(busy) as listed:
        per_s = await measurements.deliveries(listed)
    assert per_s, "the baseline has delivered nothing"
    await server.copy(busy)  # reset, so that the main run also starts with empty tables
    return per_s
