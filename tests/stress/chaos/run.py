"""One run: random faults, then only the incidents, then their repair; and what all oracles say of it."""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator

from psycopg import AsyncConnection

from tests.stress.chaos import captures, database_oracle, liveness, oracle, tenant_oracle, timers
from tests.stress.chaos.database_faults import FaultsOfSeveral
from tests.stress.chaos.databases import Member
from tests.stress.chaos.deployment import ADMIN_TOKEN, Runs
from tests.stress.chaos.drain import drained
from tests.stress.chaos.faults import Faults
from tests.stress.chaos.fleet import SECRET
from tests.stress.chaos.installation import DEADLINE_S
from tests.stress.chaos.receiver import LATE
from tests.stress.chaos.site import Site
from tests.stress.chaos.standing import Standing
from tests.stress.chaos.visitor import Visitor

# With faults for so long, a crash of a single database that is always awake must have forgotten a claim.
_TELLING_S = 60
_START_S = 180
_BUGS = ("lane_healed", "loop_crashed", "attempt_crashed", "page_crashed")
_NEVER_LOGGED = {"a traceback": "Traceback (most", "a secret": SECRET.removeprefix("whsec_"), "a token": ADMIN_TOKEN}


async def run(site: Site, seconds: float) -> oracle.Verdict:
    """Injects random faults for `seconds`; returns the verdict."""
    installation, fleet = site.installation, site.fleet
    verdict, standing = oracle.Verdict(installation.seed), Standing(site)
    faults = FaultsOfSeveral(site, site.listing) if site.listing else Faults(site)
    await _all_started(site)
    breaking = asyncio.create_task(standing.begin(seconds))
    for member in site.members:
        member.start()
    async with _visited(site, verdict) as pages:
        await faults.run(seconds)
        if seconds >= _TELLING_S and not (site.listing or installation.sleeps):
            await _forget_a_claim(site, faults, verdict)
        await breaking
        await standing.stand(verdict)
        await asyncio.gather(*(member.stop() for member in site.members))
    site.receiver.calm = True
    await standing.repair(verdict)
    # Half of the runs redrive the dead first; the others end with lanes standing.
    redrives = random.Random(f"{installation.seed}-drain").random() < 0.5
    await asyncio.gather(*(_drain(each, site, verdict, redrives=redrives) for each in site.served()))
    await standing.judge_all_clear(verdict)
    if not isinstance(fleet, Runs):
        ended = [*faults.ended, *(name for name in fleet.names if not fleet.alive(name))]
        verdict.faults += [f"{name} ended by itself" for name in ended]
    elif not await fleet.ends_idle():
        verdict.faults.append("no run has ended by itself, although nothing was left to send")
    # A replica may write an event at any time, which would arrive while the oracle reads.
    await fleet.stop()
    await _judge(site, pages, verdict)
    verdict.kills, verdict.crashes, verdict.forgotten_claims = faults.kills, faults.crashes, faults.forgotten_claims
    _tell(site, faults)
    return verdict


async def _all_started(site: Site) -> None:
    async with asyncio.timeout(_START_S):
        while site.fleet.events("replica_started") < len(site.fleet.names):
            await asyncio.sleep(0.1)


@contextlib.asynccontextmanager
async def _visited(site: Site, verdict: oracle.Verdict) -> AsyncIterator[list[database_oracle.Page]]:
    """Reads the pages of several databases meanwhile, and those of each once more at the end. A run has no pages."""
    if site.listing is None or isinstance(site.fleet, Runs):
        yield []
        return
    it = site.installation
    visitor = Visitor(site.members, site.fleet, f"{it.seed}-visitor", endpoints=it.has("endpoints"))
    visiting = asyncio.create_task(visitor.run())
    try:
        yield visitor.pages
    finally:
        visiting.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await visiting
    before = len(visitor.pages)
    await visitor.see_all()
    busy = [each.name for each in site.served() if not each.quiet]
    verdict.faults += database_oracle.unseen(busy, visitor.pages[before:], visitor.kinds)


async def _forget_a_claim(site: Site, faults: Faults, verdict: oracle.Verdict) -> None:
    # Each commit writes the claims before it to the disk, so with fewer commits a crash forgets one sooner.
    for each in site.members[0].producers[2:]:
        each.stopping = True
    await faults.crash_until_a_claim_is_forgotten()
    if not faults.forgotten_claims:
        verdict.faults.append(f"{faults.crashes} crashes of the database forgot no claim: the run does not test that")


async def _drain(member: Member, site: Site, verdict: oracle.Verdict, *, redrives: bool) -> None:
    if site.installation.has("endpoints"):
        await member.customers.resume_all()
        member.wake()
    if not await drained(member.dsn, redrives=redrives, wake=member.wake):
        where = f"some jobs of {member.dbname}"
        verdict.faults.append(f"{where} were neither final nor blocked by a dead job 90 s after the repair")


async def _judge(site: Site, pages: list[database_oracle.Page], verdict: oracle.Verdict) -> None:
    it, fleet, journal, arrivals = site.installation, site.fleet, site.journal, site.receiver.arrivals
    ended_s = time.monotonic()
    _accept_what_stalls_let_through(site)
    records = {each.name: await _judge_database(each, site, verdict) for each in site.members}
    database_oracle.judge(records, arrivals, pages, verdict)
    database_oracle.judge_slots(arrivals, it.max_in_flight, verdict)
    liveness.judge(journal, arrivals, ended_s, verdict)
    liveness.judge_reloads(journal, arrivals, it.reload_s, fleet.freezes, verdict)
    verdict.stalled_s = round(sum(until_s - since_s for since_s, until_s in journal.stalls))
    verdict.healed = fleet.events("lane_healed")
    verdict.faults += [*verdict.untested(it.features), *(site.listing.overdue if site.listing else ())]
    verdict.faults += [f"a log has {what}" for what, text in _NEVER_LOGGED.items() if fleet.logged(text)]
    if not (verdict.explained or verdict.unexplained):
        print("no job has waited beyond its bound, so the run has asked for no finding about one")
    verdict.faults += [f"the replicas logged {bug} {fleet.events(bug)} times" for bug in _BUGS if fleet.events(bug)]


def _accept_what_stalls_let_through(site: Site) -> None:
    """A replica that had no core at its deadline may find the late answer first, and rightly takes it."""
    for each in site.receiver.arrivals:
        was_awaited = each.status == LATE and (each.closed_s or 0.0) >= (each.ended_s or 0.0)
        if was_awaited and site.journal.running_s(each.began_s, each.ended_s or 0.0) < DEADLINE_S + 0.5:
            each.status = 204


async def _judge_database(member: Member, site: Site, verdict: oracle.Verdict) -> database_oracle.Record:
    """Adds to the verdict what holds within one database; returns what is needed to compare it with the others."""
    arrivals = [each for each in site.receiver.arrivals if each.database == member.name]
    part = oracle.Verdict(verdict.seed, left=member.left, samples=member.sampler.samples)
    part.doubled = member.sampler.doubled
    async with await AsyncConnection.connect(member.dsn, autocommit=True) as connection:
        in_flight = await oracle.in_flight(connection, member.blows)
        part.in_flight_at_kills, part.repeatable = len(in_flight), set(in_flight)
        await oracle.judge(connection, arrivals, part, site.fleet)
        await oracle.judge_events(connection, part)
        await oracle.judge_rules(connection, arrivals, part)
        tenant_oracle.judge(await tenant_oracle.read(connection), arrivals, part)
        timers.judge(*await timers.read(connection), part)
        for id_ in await captures.wrong_rows(connection) if site.installation.has("captures") else ():
            part.lost += 1
            part.faults.append(f"the jobs of the captured row {id_} are not its versions")
        verdict.add(member.name, part)
        await _excuse_leases(connection, member, site)
        return await database_oracle.read(connection)


async def _excuse_leases(connection: AsyncConnection, member: Member, site: Site) -> None:
    """A job that was claimed when a fault came may wait until it is reclaimed."""
    to_monotonic_s = time.monotonic() - time.time()
    for blow in (*member.blows, *member.cuts):
        began_s, ended_s = (each.timestamp() + to_monotonic_s for each in (blow.began, blow.ended))
        jobs = frozenset(await oracle.in_flight(connection, [blow]))
        ended_s += site.installation.reclaim_s
        site.journal.excuses.append(liveness.Excuse(began_s, ended_s, member.name, jobs=jobs))


def _tell(site: Site, faults: Faults) -> None:
    fleet = site.fleet
    producers = [each for member in site.members for each in (member.canaries, *member.producers)]
    committed, rolled_back = sum(p.committed for p in producers), sum(p.rolled_back for p in producers)
    print(f"faults: {' '.join(faults.done)}")
    print(f"producers: {committed} transactions committed, {rolled_back} rolled back")
    print("operators:", ", ".join(f"{verb} {times}" for verb, times in sorted(site.operators.done.items())))
    print(f"replicas: lost leases {fleet.events('lease_lost')}, reclaimed {fleet.events('job_reclaimed')}")
    for name in (each.name for each in site.installation.broken if each.burst):
        statuses = [each.status for each in site.receiver.arrivals if each.destination == name]
        print(f"{name}: {statuses.count(204)} of {len(statuses)} requests accepted")
    if isinstance(fleet, Runs):
        print("runs:", ", ".join(f"{why} {fleet.endings(why)}" for why in ("idle", "time_limit", "signal")))
