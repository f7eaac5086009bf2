"""The measurements. Each returns the pairs of case and baseline of its turns, or a count."""

import asyncio
import contextlib
import signal
import statistics
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import cycle

from benchmarks import cpu
from benchmarks.databases.plan import COUNTS, SLOTS, Plan
from benchmarks.databases.side import QUIET, Side, Site
from benchmarks.databases.valve import Valve
from benchmarks.jobs import NAME
from benchmarks.tenants.plan import by_turns
from benchmarks.tenants.seed import without_triggers
from tests.support.percentile import p99

Turns = Sequence[tuple[float, float]]

_BUSY = "db0"
_SINGLES_PER_S = 100
_THAWING_S = 0.5
_SLOW_S = 0.05
_IDLE_S = 60.0
# The loops of an idle replica meet every 5 s, and a connection that a stalled machine has caused stays for up to 30 s.
_WATCHED_S, _WATCHED_IF_NOISY_S = 11.0, 60.0
# Each entity has four jobs, and 250 entities take turns. All databases have the same entities.
JOBS = """
INSERT INTO outbox.job (topic, destination, entity_key, created_at, run_at, payload)
SELECT %(database)s, %(destination)s, n / 1000 || '-' || n %% 250, now(), now(), to_json(repeat('x', 498))
  FROM generate_series(0, %(jobs)s::integer - 1) AS n
 ORDER BY n
"""
_CALLS = "SELECT coalesce(sum(calls), 0)::bigint FROM pg_stat_statements WHERE query NOT LIKE 'INSERT INTO outbox.job%'"


@dataclass(frozen=True)
class Drain:
    """Jobs a second, and for each job the CPU time of the replica and of the servers, and the servers' statements."""

    per_s: float
    client_ms: float
    postgres_ms: float
    statements: float


async def deliveries(site: Site, plan: Plan) -> Turns:
    """Jobs a second with a backlog in each database, and with all these jobs in one."""
    async with site.side(plan.databases) as many, site.side() as one:
        turns = await _drains(site, plan, {f"{plan.databases} databases": many, "one database": one})
    return [(ours.per_s, other.per_s) for ours, other in turns]


async def cpu_time(site: Site, plan: Plan) -> Turns:
    """Jobs for each second of a replica's CPU time with one database, now and in the earlier release."""
    # Its must is close to 1, and short turns are hit less unequally by a change in the machine's speed.
    plan = replace(plan, jobs=plan.jobs // 4, turns=2 * plan.turns - 1)
    async with site.side() as now, site.side(before=True) as before:
        turns = await _drains(site, plan, {"this tree": now, "the earlier release": before})
    return [(1000 / ours.client_ms, 1000 / other.client_ms) for ours, other in turns]


async def quiet(site: Site, plan: Plan) -> Turns:
    """The p99 of a quiet database beside a busy one, and of the earlier release's quiet destination beside a busy one.

    A replica is frozen between its turns.
    """

    async def fill(side: Side) -> None:
        await without_triggers(side.connections[_BUSY], JOBS, database=_BUSY, destination=NAME, jobs=plan.backlog)
        side.expected += plan.backlog
        await side.commit(_BUSY)  # wakes the replica
        assert await side.until(lambda: side.ledger.arrived > 500), "the backlog does not drain"
        side.replica.send_signal(signal.SIGSTOP)

    async def p99_ms(side: Side, _turn: int) -> float:
        # On a fast machine a turn ends early, so that the backlog lasts for all of them.
        enough = side.ledger.arrived + plan.backlog // (plan.turns + 2)
        side.replica.send_signal(signal.SIGCONT)
        await asyncio.sleep(_THAWING_S)
        # The third database is on the server of the busy one.
        database, destination = ("db2", NAME) if side is many else (_BUSY, QUIET)
        committed = await _singles(side, [database], plan.turn_s, destination, lambda: side.ledger.arrived >= enough)
        found = await _p99_ms(side, committed)
        side.replica.send_signal(signal.SIGSTOP)
        return found

    async with site.side(plan.databases) as many, site.side(before=True) as before:
        await asyncio.gather(fill(many), fill(before))
        turns = await by_turns(many, before, plan.turns, p99_ms)
        print(f"  drained meanwhile: {many.ledger.arrived} jobs, and {before.ledger.arrived} by the earlier release")
        for side in (many, before):
            assert await side.abandon(_BUSY) or plan.noisy, "the backlog ran out during the measurement"
    return turns


async def silent(site: Site, plan: Plan) -> Turns:
    """The p99 of the other databases from the moment at which a quarter go silent, and while none is. All get jobs."""
    names = [f"db{number}" for number in range(plan.databases)]
    # Every fourth database is on the first server.
    silenced = names[::4]

    async def p99_ms(is_silent: bool, _turn: int) -> float:  # noqa: FBT001 - the case or the baseline
        if is_silent:
            valve.open.clear()
        committed = await _singles(side, names, plan.turn_s)
        found = await _p99_ms(side, {job: at_s for job, at_s in committed.items() if job[0] not in silenced})
        valve.open.set()
        await side.drained()
        return found

    async with (
        Valve(site.servers[0].port) as valve,
        site.side(plan.databases, ports=dict.fromkeys(silenced, valve.port)) as side,
    ):
        # The first jobs of a database plan its statements.
        await _singles(side, names, plan.turn_s)
        return await by_turns(True, False, plan.turns, p99_ms)  # noqa: FBT003 - `is_silent`


async def in_flight(site: Site, plan: Plan) -> int:
    """The most requests that a slow receiver has open, with a backlog in each database."""
    async with site.side(plan.databases) as side:
        side.ledger.delay_s = _SLOW_S
        await _drain(site, side, 2 * SLOTS * plan.databases)
    return side.ledger.most_in_flight


async def connections(site: Site, plan: Plan, resting: asyncio.Event) -> int:
    """The most connections to one database, a minute after a backlog. One replica has several, and one a single one.

    Sets `resting` when that minute begins. On a noisy machine, the first count that holds is taken.
    """
    async with site.side(plan.databases) as many, site.side() as one:
        for side in (many, one):
            await _drain(site, side, 500 * len(side.connections))
        loaded = await many.sessions(), await one.sessions()
        resting.set()
        await asyncio.sleep(_IDLE_S)
        counts, ends_s = [], time.monotonic() + (_WATCHED_IF_NOISY_S if plan.noisy else _WATCHED_S)
        while time.monotonic() < ends_s:
            counts.append(max(await many.sessions(), await one.sessions()))
            if plan.noisy and counts[-1] <= COUNTS["connections"].bound:
                break
            await asyncio.sleep(1)
    print(f"  connections after the backlog: {loaded[0]} to one of several databases, {loaded[1]} to a single one")
    return counts[-1] if plan.noisy else max(counts)


async def _drains(site: Site, plan: Plan, sides: Mapping[str, Side]) -> list[tuple[Drain, Drain]]:
    """Lets the case and the baseline drain backlogs by turns, after a warm-up. Prints what a job costs each."""
    for side in sides.values():
        await _drain(site, side, plan.jobs // 4)
    turns = await by_turns(*sides.values(), plan.turns, lambda side, _: _drain(site, side, plan.jobs))
    for name, drains in zip(sides, zip(*turns, strict=True), strict=True):
        client, postgres, statements = (
            statistics.median(getattr(each, cost) for each in drains)
            for cost in ("client_ms", "postgres_ms", "statements")
        )
        print(
            f"  {name}, for each job: replica {client:.3f} ms, servers {postgres:.3f} ms, {statements:.3f} statements"
        )
    return turns


async def _drain(site: Site, side: Side, jobs: int) -> Drain:
    """Divides jobs among the databases, commits them at once, and waits until they have arrived."""
    share = jobs // len(side.connections)
    jobs = share * len(side.connections)
    async with contextlib.AsyncExitStack() as transactions:
        for name, connection in side.connections.items():
            await transactions.enter_async_context(connection.transaction())
            await connection.execute(JOBS, {"database": name, "destination": NAME, "jobs": share})
        calls = await _calls(site, side)
        meters = [cpu.Meter(server, [side.replica]) for server in site.servers]
        began_s = time.monotonic()
    side.expected += jobs
    await side.drained()
    spent = [meter.spent() for meter in meters]
    return Drain(
        jobs / (side.ledger.last_s - began_s),
        1000 * spent[0].client_s / jobs,
        1000 * sum(each.postgres_s for each in spent) / jobs,
        (await _calls(site, side) - calls) / jobs,
    )


async def _calls(site: Site, side: Side) -> int:
    """The statements that the side's servers have run."""
    return sum([(await side.rows(name, _CALLS))[0] for name in list(side.connections)[: len(site.servers)]])


async def _singles(
    side: Side, databases: Sequence[str], for_s: float, destination: str = NAME, over: Callable[[], bool] = bool
) -> dict[tuple[str, int], float]:
    """Commits single jobs to the databases in turn, for `for_s` or until it is `over`. Returns the time of each."""
    committed, next_s = {}, time.monotonic()
    for database in cycle(databases):
        job = await side.commit(database, destination)
        committed[database, job] = time.monotonic()
        if len(committed) >= for_s * _SINGLES_PER_S or over():
            break
        next_s = max(next_s + 1 / _SINGLES_PER_S, time.monotonic() - 0.05)
        await asyncio.sleep(next_s - time.monotonic())
    return committed


async def _p99_ms(side: Side, committed: Mapping[tuple[str, int], float]) -> float:
    """Waits for these jobs. Returns the p99 of their times from commit to receiver."""
    at_s = side.ledger.at_s
    await side.until(lambda: all(job in at_s[database] for database, job in committed))
    now_s = time.monotonic()
    waits_s = [at_s[database].get(job, now_s) - began_s for (database, job), began_s in committed.items()]
    # A job may arrive before this process has seen the end of its commit.
    return max(0.1, 1000 * p99(waits_s))
