"""The measurements of the multi-database benchmark. Each returns a comparison with its baseline, or a count."""

import asyncio
import signal
import statistics
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from benchmarks.kit import cpu
from benchmarks.kit.comparison import Comparison, compare_pairs, run_alternating
from benchmarks.kit.jobs import DESTINATION
from benchmarks.kit.ledger import Job, commit_at_rate
from benchmarks.multidb.backlogs import JOBS, uncommitted_backlogs
from benchmarks.multidb.pausable_proxy import PausableProxy
from benchmarks.multidb.plan import BASELINE_COMMIT, IDLE_CONNECTIONS, SLOTS, Plan
from benchmarks.multidb.servers import QUIET, Databases, Servers
from benchmarks.tenants.seed import insert_without_triggers
from tests.support.percentile import p99
from tests.support.queries import value
from tests.support.waiting import eventually

_BUSY = "db0"
_SINGLE_JOBS_PER_S = 100
_RESUME_S = 0.5
_SLOW_S = 0.05
_IDLE_S = 60.0
# How long to watch the connection count. An idle replica's loops coincide every 5 s, and an extra connection caused by
# a stall of the machine stays open for up to 30 s.
_WATCHED_S, _WATCHED_IF_NOISY_S = 11, 60
_CALLS = "SELECT coalesce(sum(calls), 0)::bigint FROM pg_stat_statements WHERE query NOT LIKE 'INSERT INTO outbox.job%'"


@dataclass(frozen=True)
class Drain:
    """Throughput, and per job the CPU time of the replica and of the servers, and the number of statements."""

    per_s: float
    client_ms: float
    postgres_ms: float
    statements: float


async def deliveries(servers: Servers, plan: Plan) -> Comparison:
    """Compares throughput between a backlog spread over many databases and the same backlog in one database."""
    async with servers.databases(plan.databases) as many, servers.databases() as one:
        rounds = await _drains(servers, plan, {f"{plan.databases} databases": many, "one database": one})
    return compare_pairs("deliveries", "/s", [(ours.per_s, other.per_s) for ours, other in rounds])


async def cpu_time(servers: Servers, plan: Plan) -> Comparison:
    """Compares jobs per replica CPU second with one database, between the working tree and the baseline release."""
    # The ratio is close to 1, so use more and shorter rounds, which are less sensitive to drift in machine speed.
    plan = replace(plan, jobs=plan.jobs // 4, rounds=2 * plan.rounds - 1)
    async with servers.databases() as now, servers.databases(release=BASELINE_COMMIT) as before:
        rounds = await _drains(servers, plan, {"this tree": now, "the earlier release": before})
    return compare_pairs("cpu", "/s", [(1000 / ours.client_ms, 1000 / other.client_ms) for ours, other in rounds])


async def quiet(servers: Servers, plan: Plan) -> Comparison:
    """Compares the p99 latency of low-traffic jobs while a backlog drains elsewhere.

    The case has the backlog in another database. The baseline, an earlier release, has it in another destination. Each
    replica is suspended between its rounds.
    """

    async def fill(side: Databases) -> None:
        await insert_without_triggers(
            side.connections[_BUSY], JOBS, database=_BUSY, destination=DESTINATION, jobs=plan.backlog
        )
        side.ledger.expect(await side.jobs(_BUSY))
        await side.commit(_BUSY)  # wakes the replica
        assert await side.ledger.until(lambda: side.ledger.arrived > 500), "the backlog does not drain"
        side.replica.signal(signal.SIGSTOP)

    async def p99_ms(side: Databases, _round_index: int) -> float:
        # End a round early on a fast machine, so that the backlog lasts for all rounds.
        enough = side.ledger.arrived + plan.backlog // (plan.rounds + 2)
        side.replica.signal(signal.SIGCONT)
        await asyncio.sleep(_RESUME_S)
        # db2 is on the same server as the busy database.
        database, destination = ("db2", DESTINATION) if side is many else (_BUSY, QUIET)
        committed = await _commit_single_jobs(
            side, [database], plan.round_s, destination, lambda: side.ledger.arrived >= enough
        )
        found = await _p99_ms(side, committed)
        side.replica.signal(signal.SIGSTOP)
        return found

    async with servers.databases(plan.databases) as many, servers.databases(release=BASELINE_COMMIT) as before:
        await asyncio.gather(fill(many), fill(before))
        rounds = await run_alternating(many, before, plan.rounds, p99_ms)
        print(f"  backlog jobs delivered: {many.ledger.arrived}, and {before.ledger.arrived} by the earlier release")
        for side in (many, before):
            unfinished = await side.jobs(_BUSY, only_unfinished=True)
            assert unfinished or plan.noisy, "the backlog ran out during the measurement"
            side.ledger.excuse(unfinished)
    return compare_pairs("quiet", "ms", rounds)


async def silent(servers: Servers, plan: Plan) -> Comparison:
    """Compares the p99 latency of healthy databases with and without a quarter of the databases unresponsive."""
    names = [f"db{number}" for number in range(plan.databases)]
    # Every fourth database is on the first server.
    silenced = names[::4]

    async def p99_ms(is_silent: bool, _round_index: int) -> float:  # noqa: FBT001 - the case or the baseline
        if is_silent:
            proxy.open.clear()
        committed = await _commit_single_jobs(side, names, plan.round_s)
        found = await _p99_ms(side, {job: at_s for job, at_s in committed.items() if job[0] not in silenced})
        proxy.open.set()
        await side.ledger.drained()
        return found

    async with (
        PausableProxy(servers.both[0].port) as proxy,
        servers.databases(plan.databases, ports=dict.fromkeys(silenced, proxy.port)) as side,
    ):
        # Warm up, because the first jobs in each database pay for statement planning.
        await _commit_single_jobs(side, names, plan.round_s)
        return compare_pairs("silent", "ms", await run_alternating(True, False, plan.rounds, p99_ms))  # noqa: FBT003 - `is_silent`


async def in_flight(servers: Servers, plan: Plan) -> int:
    """Returns the peak number of concurrent requests to a slow receiver, with a backlog in each database."""
    async with servers.databases(plan.databases) as side:
        side.ledger.delay_s = _SLOW_S
        await _drain(servers, side, 2 * SLOTS * plan.databases)
    return side.ledger.peak_in_flight


async def connections(servers: Servers, plan: Plan, idle_started: asyncio.Event) -> int:
    """Returns the maximum connection count per database one minute after a backlog has drained.

    Covers both a multi-database and a single-database replica. Sets `idle_started` when the idle minute begins. On a
    noisy machine, waits for the count to drop to `IDLE_CONNECTIONS`.
    """
    counts = []

    async def is_done() -> bool:
        counts.append(max(await many.sessions(), await one.sessions()))
        if plan.noisy:
            return counts[-1] <= IDLE_CONNECTIONS or len(counts) >= _WATCHED_IF_NOISY_S
        return len(counts) >= _WATCHED_S

    async with servers.databases(plan.databases) as many, servers.databases() as one:
        for side in (many, one):
            await _drain(servers, side, 500 * len(side.connections))
        loaded = await many.sessions(), await one.sessions()
        idle_started.set()
        await asyncio.sleep(_IDLE_S)
        await eventually(is_done, within_s=None, every_s=1)
    print(f"  connections per database after the backlog: {loaded[0]} with many databases, {loaded[1]} with one")
    return counts[-1] if plan.noisy else max(counts)


async def _drains(servers: Servers, plan: Plan, sides: Mapping[str, Databases]) -> list[tuple[Drain, Drain]]:
    """Drains backlogs with the case and the baseline alternately, after a warm-up. Prints each one's cost per job."""
    for side in sides.values():
        await _drain(servers, side, plan.jobs // 4)
    rounds = await run_alternating(*sides.values(), plan.rounds, lambda side, _: _drain(servers, side, plan.jobs))
    for name, drains in zip(sides, zip(*rounds, strict=True), strict=True):
        client, postgres, statements = (
            statistics.median(getattr(each, cost) for each in drains)
            for cost in ("client_ms", "postgres_ms", "statements")
        )
        print(f"  {name}, per job: replica {client:.3f} ms, servers {postgres:.3f} ms, {statements:.3f} statements")
    return rounds


async def _drain(servers: Servers, side: Databases, target_jobs: int) -> Drain:
    """Commits roughly `target_jobs` jobs together, and waits until all have arrived."""
    async with uncommitted_backlogs(side.connections, side.ledger, target_jobs) as jobs:
        calls = await _calls(servers, side)
        meters = [cpu.Meter(server, [side.replica.process]) for server in servers.both]
        began_s = time.monotonic()
    await side.ledger.drained()
    spent = [meter.spent() for meter in meters]
    return Drain(
        jobs / (side.ledger.last_s - began_s),
        1000 * spent[0].client_s / jobs,
        1000 * sum(each.postgres_s for each in spent) / jobs,
        (await _calls(servers, side) - calls) / jobs,
    )


async def _calls(servers: Servers, side: Databases) -> int:
    """Returns the total number of statements that the servers have run, excluding job inserts."""
    return sum([await value(each, _CALLS) for each in list(side.connections.values())[: len(servers.both)]])


async def _commit_single_jobs(
    side: Databases,
    databases: Sequence[str],
    for_s: float,
    destination: str = DESTINATION,
    should_stop: Callable[[], bool] = bool,
) -> dict[Job, float]:
    """Commits single jobs round-robin, for `for_s` or until `should_stop`. Returns their commit times."""
    commit, max_jobs = partial(side.commit, destination=destination), for_s * _SINGLE_JOBS_PER_S
    return await commit_at_rate(
        commit, databases, _SINGLE_JOBS_PER_S, until=lambda jobs: jobs >= max_jobs or should_stop()
    )


async def _p99_ms(side: Databases, committed: Mapping[Job, float]) -> float:
    """Waits for these jobs, and returns their p99 latency. It is at least 0.1 ms, so it is safe to divide by."""
    waits_s = await side.ledger.waits_s(committed)
    return max(0.1, 1000 * p99(waits_s.values()))
