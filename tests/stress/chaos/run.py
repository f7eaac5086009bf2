"""Runs the phases of a chaos run (random faults, incidents only, and repair), and then checks all oracles."""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator

from psycopg import AsyncConnection

from tests.stress.chaos import captures, liveness, multidb_oracle, oracle, tenant_oracle, timers
from tests.stress.chaos.crawler import PageCrawler
from tests.stress.chaos.databases import AppDatabase
from tests.stress.chaos.drain import wait_until_drained
from tests.stress.chaos.experiment import Experiment
from tests.stress.chaos.faults import FaultInjector
from tests.stress.chaos.fleet import ADMIN_TOKEN, CronFleet
from tests.stress.chaos.incident_runner import IncidentRunner
from tests.stress.chaos.multidb_faults import MultiDbFaultInjector
from tests.stress.chaos.plan import DEADLINE_S
from tests.stress.chaos.responder import LATE_STATUS
from tests.support.installation import SECRET
from tests.support.waiting import eventually

_START_S = 180
_BUGS = ("lane_healed", "loop_crashed", "attempt_crashed", "page_crashed")
_NEVER_LOGGED = {"a traceback": "Traceback (most", "a secret": SECRET.removeprefix("whsec_"), "a token": ADMIN_TOKEN}


async def run(experiment: Experiment, seconds: float) -> oracle.RunResult:
    """Runs all phases, with `seconds` of random faults, and returns the result."""
    plan, fleet = experiment.plan, experiment.fleet
    result, standing = oracle.RunResult(plan.seed), IncidentRunner(experiment)
    faults = MultiDbFaultInjector(experiment, experiment.listing) if experiment.listing else FaultInjector(experiment)
    logged = experiment.installation.logged
    await eventually(lambda: len(logged("replica_started")) >= len(fleet.names), "the replicas", within_s=_START_S)
    breaking = asyncio.create_task(standing.begin(seconds))
    for member in experiment.members:
        member.start()
    async with _visited(experiment, result) as pages:
        await faults.run(seconds)
        await breaking
        await standing.stand(result)
        await asyncio.gather(*(member.stop() for member in experiment.members))
    experiment.responder.calm = True
    await standing.repair(result)
    # Half of the runs redrive the dead letters first. The others end with lanes that dead letters still block.
    redrives = random.Random(f"{plan.seed}-drain").random() < 0.5
    await asyncio.gather(*(_drain(each, experiment, result, redrives=redrives) for each in experiment.served()))
    await standing.check_all_clear(result)
    if not isinstance(fleet, CronFleet):
        ended = [*faults.ended, *(name for name in fleet.names if not fleet.alive(name))]
        result.faults += [f"{name} ended by itself" for name in ended]
    elif not await fleet.ends_idle():
        result.faults.append("no run has ended by itself, although nothing was left to send")
    # Stop the replicas first, because they could deliver a new event while the oracles are reading.
    await fleet.stop()
    await _check(experiment, pages, result)
    result.kills, result.crashes, result.forgotten_claims = faults.kills, faults.crashes, faults.forgotten_claims
    if faults.forgotten_claims:
        result.faults.append(f"crashes of the database forgot {faults.forgotten_claims} claims")
    _report(experiment, faults)
    return result


@contextlib.asynccontextmanager
async def _visited(experiment: Experiment, result: oracle.RunResult) -> AsyncIterator[list[multidb_oracle.Page]]:
    """In a multi-database run, reads pages in the background and checks each database's pages again at the end.

    Does nothing with `relay run --until-idle`, which serves no pages.
    """
    if experiment.listing is None or isinstance(experiment.fleet, CronFleet):
        yield []
        return
    plan = experiment.plan
    visitor = PageCrawler(experiment.members, experiment.fleet, f"{plan.seed}-visitor", endpoints=plan.has("endpoints"))
    visiting = asyncio.create_task(visitor.run())
    try:
        yield visitor.pages
    finally:
        visiting.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await visiting
    before = len(visitor.pages)
    await visitor.see_all()
    busy = [each.name for each in experiment.served() if not each.quiet]
    result.faults += multidb_oracle.check_page_coverage(busy, visitor.pages[before:], visitor.kinds)


async def _drain(member: AppDatabase, experiment: Experiment, result: oracle.RunResult, *, redrives: bool) -> None:
    if experiment.plan.has("endpoints"):
        await member.customers.resume_all()
        member.wake()
    if not await wait_until_drained(member.dsn, redrives=redrives, wake=member.wake):
        where = f"some jobs of {member.dbname}"
        result.faults.append(f"{where} were neither final nor blocked by a dead job 90 s after the repair")


async def _check(experiment: Experiment, pages: list[multidb_oracle.Page], result: oracle.RunResult) -> None:
    plan, fleet, journal, arrivals = (
        experiment.plan,
        experiment.fleet,
        experiment.journal,
        experiment.responder.arrivals,
    )
    ended_s = time.monotonic()
    _accept_what_stalls_let_through(experiment)
    records = {each.name: await _check_database(each, experiment, result) for each in experiment.members}
    multidb_oracle.check(records, arrivals, pages, result)
    multidb_oracle.check_slots(arrivals, plan.max_in_flight, result)
    liveness.check(journal, arrivals, ended_s, result)
    liveness.check_reloads(journal, arrivals, plan.reload_s, fleet.freezes, result)
    result.stalled_s = round(sum(until_s - since_s for since_s, until_s in journal.stalls))
    logged, log = experiment.installation.logged, experiment.installation.log
    result.healed = len(logged("lane_healed"))
    result.faults += [*result.untested(plan.features), *(experiment.listing.overdue if experiment.listing else ())]
    result.faults += [f"a log has {what}" for what, text in _NEVER_LOGGED.items() if text in log]
    if not (result.explained or result.unexplained):
        print("no job has waited beyond its bound, so the run has asked for no finding about one")
    result.faults += [f"the replicas logged {bug} {len(logged(bug))} times" for bug in _BUGS if logged(bug)]


def _accept_what_stalls_let_through(experiment: Experiment) -> None:
    """Treats late responses during machine stalls as successes, because the replica may read them before timing out."""
    for each in experiment.responder.arrivals:
        was_awaited = each.status == LATE_STATUS and (each.closed_s or 0.0) >= (each.ended_s or 0.0)
        if was_awaited and experiment.journal.running_s(each.began_s, each.ended_s or 0.0) < DEADLINE_S + 0.5:
            each.status = 204


async def _check_database(
    member: AppDatabase, experiment: Experiment, result: oracle.RunResult
) -> multidb_oracle.Record:
    """Adds one database's oracle results to `result`. Returns the data for the cross-database checks."""
    arrivals = [each for each in experiment.responder.arrivals if each.database == member.name]
    part = oracle.RunResult(result.seed, left=member.left, samples=member.sampler.samples)
    part.doubled = member.sampler.doubled
    async with await AsyncConnection.connect(member.dsn, autocommit=True) as connection:
        in_flight = await oracle.in_flight(connection, member.blows)
        part.in_flight_at_kills, part.repeatable = len(in_flight), set(in_flight)
        await oracle.check(connection, arrivals, part, experiment.fleet.freezes)
        await oracle.check_events(connection, part)
        await oracle.check_rules(connection, arrivals, part)
        tenant_oracle.check(await tenant_oracle.read(connection), arrivals, part)
        timers.check(*await timers.read(connection), part)
        for id_ in await captures.find_mismatched_rows(connection) if experiment.plan.has("captures") else ():
            part.lost += 1
            part.faults.append(f"the jobs of the captured row {id_} are not its versions")
        result.add(member.name, part)
        await _excuse_leases(connection, member, experiment)
        return await multidb_oracle.read(connection)


async def _excuse_leases(connection: AsyncConnection, member: AppDatabase, experiment: Experiment) -> None:
    """Exempts jobs that were claimed when a fault occurred from their delay bounds until they can be reclaimed."""
    to_monotonic_s = time.monotonic() - time.time()
    for blow in (*member.blows, *member.cuts):
        began_s, ended_s = (each.timestamp() + to_monotonic_s for each in (blow.began, blow.ended))
        jobs = frozenset(await oracle.in_flight(connection, [blow]))
        ended_s += experiment.plan.reclaim_s
        experiment.journal.excuses.append(liveness.Exemption(began_s, ended_s, member.name, jobs=jobs))


def _report(experiment: Experiment, faults: FaultInjector) -> None:
    fleet, logged = experiment.fleet, experiment.installation.logged
    producers = [each for member in experiment.members for each in (member.canaries, *member.producers)]
    committed, rolled_back = sum(p.committed for p in producers), sum(p.rolled_back for p in producers)
    print(f"faults: {' '.join(faults.done)}")
    print(f"producers: {committed} transactions committed, {rolled_back} rolled back")
    print("operators:", ", ".join(f"{verb} {times}" for verb, times in sorted(experiment.operators.done.items())))
    print(f"replicas: lost leases {len(logged('lease_lost'))}, reclaimed {len(logged('job_reclaimed'))}")
    for name in (each.name for each in experiment.plan.broken if each.burst):
        statuses = [each.status for each in experiment.responder.arrivals if each.destination == name]
        print(f"{name}: {statuses.count(204)} of {len(statuses)} requests accepted")
    if isinstance(fleet, CronFleet):
        print("runs:", ", ".join(f"{why} {fleet.endings(why)}" for why in ("idle", "time_limit", "signal")))
