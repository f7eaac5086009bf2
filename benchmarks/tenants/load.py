"""Deliveries to all tenants, and the wait of quiet ones beside a backlog. The baselines are configured destinations."""

import asyncio
import signal
import time
from collections.abc import Callable, Sequence
from itertools import count

from benchmarks import cpu
from benchmarks.tenants.figures import Figure, of_turns
from benchmarks.tenants.plan import Plan, by_turns
from benchmarks.tenants.seed import TOPIC, without_triggers
from benchmarks.tenants.side import BUSY, PATIENCE_S, QUIET, Side, addressed
from tests.support.percentile import p99

_BUSY_TENANT, _QUIET_TENANT = "t-1", "solo-1"
_QUIET_PER_S = 100
_THAWING_S = 0.2
# Most endpoints get one job, which is the worst case for a replica's cache. Each tenth tenant has a lane of three.
_LANE, _LANE_EVERY = 3, 10
_SPREAD = """
INSERT INTO outbox.job (tenant, topic, entity_key, payload)
SELECT CASE WHEN %(tenant)s::text IS NOT NULL THEN owner END, %(topic)s, entity,
       json_build_object('owner', owner, 'entity', entity, 'n', n, 'pad', repeat('x', 450))
  FROM unnest(%(owners)s::text[], %(entities)s::text[], %(numbers)s::integer[]) AS e (owner, entity, n)
"""
# Each entity has four jobs, and a thousand entities take turns. A tenant's event has a copy for each endpoint.
_BACKLOG = """
WITH target AS (
    SELECT name FROM outbox.endpoint WHERE tenant = %(tenant)s
    UNION ALL
    SELECT name FROM outbox.destination WHERE name = %(owner)s
)
INSERT INTO outbox.job (destination, tenant, topic, entity_key, created_at, run_at, payload)
SELECT t.name, %(tenant)s, %(topic)s, e.entity, e.at, e.at,
       json_build_object('owner', %(owner)s::text, 'entity', e.entity, 'n', n)
  FROM generate_series(0, %(jobs)s / (SELECT count(*) FROM target) - 1) AS n
 CROSS JOIN LATERAL (VALUES (n / 4000 || '-' || n %% 1000, now() - (3600000 - n) * interval '1 ms')) AS e (entity, at)
 CROSS JOIN target t
 ORDER BY n
"""
#: One event for each of so many tenants whose endpoints have hosts of their own.
EACH_HOST = """
INSERT INTO outbox.job (tenant, topic, entity_key, payload)
SELECT 'host-' || n, %(topic)s, 'news', json_build_object('owner', 'host-' || n, 'entity', 'news', 'n', 0)
  FROM generate_series(%(first)s::integer, %(first)s::integer + %(jobs)s::integer - 1) AS n
"""
_ONE_HOST = """
INSERT INTO outbox.job (topic, entity_key, payload)
SELECT %(topic)s, 'news-' || n, json_build_object('owner', %(owner)s::text, 'entity', 'news-' || n, 'n', 0)
  FROM generate_series(%(first)s::integer, %(first)s::integer + %(jobs)s::integer - 1) AS n
"""
_WAITING = """
SELECT count(*) FROM outbox.job WHERE status IN ('pending', 'blocked') AND (destination = %s OR tenant = %s)
"""
_RUNNING = """
SELECT format('/%%s/%%s', j.payload ->> 'owner', coalesce(e.slot, 0)), j.entity_key, (j.payload ->> 'n')::integer
  FROM outbox.job j
  LEFT JOIN outbox.endpoint e ON e.name = j.destination
 WHERE j.status = 'running' AND (j.destination = %s OR j.tenant = %s)
"""


async def deliveries(plan: Plan, case: Side, baseline: Side) -> list[Figure]:
    """Each turn commits jobs for its share of the tenants, and as many, in the same lanes, for one destination."""

    async def per_s(side: Side, turn: int) -> float:
        share = plan.population.tenants // plan.turns
        tenants = range(turn * share, (turn + 1) * share)
        events = [(each, n) for n in range(_LANE) for each in tenants if not n or not each % _LANE_EVERY]
        jobs = [(BUSY, f"{each}-{copy}", n) for each, n in events for copy in range(plan.population.answering(each))]
        rows = [(f"t-{each}", "order", n) for each, n in events] if side is case else jobs
        columns = dict(zip(("owners", "entities", "numbers"), map(list, zip(*rows, strict=True)), strict=True))
        await side.connection.execute(_SPREAD, {**addressed(rows[0][0]), **columns})
        began_s = time.monotonic()
        side.expected += len(jobs)
        await side.until(lambda: side.ledger.arrived >= side.expected)
        assert side.ledger.last_s > began_s, "no job has arrived"
        return len(jobs) / (side.ledger.last_s - began_s)

    await asyncio.gather(case.start(), baseline.start())
    return [of_turns("deliveries", await by_turns(case, baseline, plan.turns, per_s))]


async def backlog(plan: Plan, case: Side, baseline: Side) -> list[Figure]:
    """A tenant with five endpoints drains a backlog, or a destination does. A replica is frozen between its turns."""

    async def prepare(side: Side, owner: str) -> None:
        await without_triggers(side.connection, _BACKLOG, **addressed(owner), jobs=plan.backlog)
        side.expected += plan.backlog
        await side.start()
        assert await side.until(lambda: side.ledger.arrived > 500), "the backlog does not drain"
        _signal(side, signal.SIGSTOP)

    async def p99s_ms(side: Side, _turn: int) -> list[float]:
        _signal(side, signal.SIGCONT)
        await asyncio.sleep(_THAWING_S)
        owners = (QUIET, _QUIET_TENANT) if side is case else (QUIET,)
        # On a fast machine a turn ends early, so that the backlog lasts for all of them.
        found = await _p99s_ms(side, owners, plan.turn_s, most_arrivals=plan.backlog // (2 * plan.turns))
        _signal(side, signal.SIGSTOP)
        return found

    await asyncio.gather(prepare(case, _BUSY_TENANT), prepare(baseline, BUSY))
    before = [side.ledger.arrived - side.expected for side in (case, baseline)]
    turns = await by_turns(case, baseline, plan.turns, p99s_ms)
    drained = []
    for side, earlier in zip((case, baseline), before, strict=True):
        await side.stop()
        waiting = await side.value(_WAITING, BUSY, _BUSY_TENANT)
        drained.append(side.ledger.arrived - side.expected - earlier)
        assert waiting > 0, "the backlog ran out during the measurement"
        assert drained[-1] > 0, "the backlog stood still during the measurement"
        running = await (await side.connection.execute(_RUNNING, (BUSY, _BUSY_TENANT))).fetchall()
        side.expected -= waiting + sum(not side.ledger.has(*job) for job in running)
    print(f"  drained meanwhile: {drained[0]} jobs of the tenant, {drained[1]} of the destination", flush=True)
    return [
        of_turns("quiet_tenant_p99", [(tenant, other) for (_, tenant), (other,) in turns]),
        of_turns("quiet_destination_p99", [(destination, other) for (destination, _), (other,) in turns]),
    ]


async def hosts(plan: Plan, case: Side, baseline: Side) -> list[Figure]:
    """Each turn commits one event for its share of the hosts, and as many for a destination that closes connections.

    The receivers in this process need as long for a handshake as the replica, so the figure is CPU time and not a rate.
    """

    async def ms_a_job(side: Side, turn: int) -> float:
        assert side.replica is not None
        jobs, before_s = plan.hosts // plan.turns, cpu.process_s(side.replica.pid)
        insert, target = (EACH_HOST, {"topic": TOPIC}) if side is case else (_ONE_HOST, addressed(BUSY))
        await side.connection.execute(insert, {**target, "first": turn * jobs, "jobs": jobs})
        side.expected += jobs
        await side.until(lambda: side.ledger.arrived >= side.expected)
        return 1000 * (cpu.process_s(side.replica.pid) - before_s) / jobs

    await asyncio.gather(case.start(), baseline.start())
    return [of_turns("hosts", await by_turns(case, baseline, plan.turns, ms_a_job))]


async def _p99s_ms(side: Side, owners: Sequence[str], seconds: float, *, most_arrivals: int) -> list[float]:
    """Returns the p99 of each owner's single jobs."""
    rounds, enough = count(), side.ledger.arrived + most_arrivals

    def over() -> bool:
        return next(rounds) >= seconds * _QUIET_PER_S or side.ledger.arrived >= enough

    return [p99(own) for own in await waits_ms(side, owners, _QUIET_PER_S, until=over)]


async def waits_ms(side: Side, owners: Sequence[str], per_s: float, *, until: Callable[[], bool]) -> list[list[float]]:
    """Commits `per_s` single jobs a second for each owner. Returns their times from commit to receiver, by owner."""
    committed: list[tuple[str, float]] = []
    next_s = time.monotonic()
    while not until():
        for owner in owners:
            committed.append(await side.commit(owner))
            next_s = max(next_s + 1 / per_s / len(owners), time.monotonic() - 0.05)
            await asyncio.sleep(next_s - time.monotonic())
    at_s, give_up_s = side.ledger.at_s, time.monotonic() + PATIENCE_S
    await side.until(lambda: time.monotonic() > give_up_s or all(entity in at_s for entity, _ in committed))
    waits = [1000 * max(at_s.get(entity, give_up_s) - committed_s, 0.0) for entity, committed_s in committed]
    return [waits[number :: len(owners)] for number in range(len(owners))]


def _signal(side: Side, number: signal.Signals) -> None:
    assert side.replica is not None
    side.replica.send_signal(number)
