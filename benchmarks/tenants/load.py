"""Measures throughput to all tenants, and quiet tenants' latency during a backlog, against configured destinations."""

import asyncio
import signal
import time
from collections.abc import Callable, Sequence

from benchmarks.kit import cpu
from benchmarks.kit.comparison import Comparison, compare_pairs, run_alternating
from benchmarks.kit.ledger import Job, commit_at_rate
from benchmarks.tenants.database import BUSY, QUIET, Tenants, receiver_path, routing_fields
from benchmarks.tenants.ledger import job_at
from benchmarks.tenants.plan import Plan
from benchmarks.tenants.seed import TOPIC, insert_without_triggers
from tests.support.percentile import p99
from tests.support.queries import rows
from tests.support.waiting import WAIT_TIMEOUT_S

_BUSY_TENANT, _QUIET_TENANT = "t-1", "solo-1"
_QUIET_PER_S = 100
_RESUME_S = 0.2
# Most endpoints get one job, which is the worst case for a replica's cache. Every tenth tenant gets a lane of three.
_LANE, _LANE_EVERY = 3, 10
_SPREAD = """
INSERT INTO outbox.job (tenant, topic, entity_key, payload)
SELECT CASE WHEN %(tenant)s::text IS NOT NULL THEN owner END, %(topic)s, entity,
       json_build_object('owner', owner, 'entity', entity, 'n', n, 'pad', repeat('x', 450))
  FROM unnest(%(owners)s::text[], %(entities)s::text[], %(numbers)s::integer[]) AS e (owner, entity, n)
"""
# Each entity has four jobs, interleaved in groups of 1,000 entities. A tenant's event has one job per endpoint.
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
#: Inserts one event for each of `jobs` tenants whose endpoints are on distinct hosts.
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
_JOBS_OF_BACKLOG = """
SELECT format('/%%s/%%s', j.payload ->> 'owner', coalesce(e.slot, 0)), j.entity_key, (j.payload ->> 'n')::integer
  FROM outbox.job j
  LEFT JOIN outbox.endpoint e ON e.name = j.destination
 WHERE j.status = ANY (%s) AND (j.destination = %s OR j.tenant = %s)
"""


async def deliveries(plan: Plan, case: Tenants, baseline: Tenants) -> list[Comparison]:
    """Compares the throughput of jobs spread over many tenants with the same jobs and lanes for one destination."""

    async def per_s(side: Tenants, round_index: int) -> float:
        share = plan.population.tenants // plan.rounds
        tenants = range(round_index * share, (round_index + 1) * share)
        events = [(each, n) for n in range(_LANE) for each in tenants if not n or not each % _LANE_EVERY]
        copies = [(each, slot, n) for each, n in events for slot in plan.population.working(each)]
        if side is case:
            inserted = [(f"t-{each}", "order", n) for each, n in events]
            side.ledger.expect(job_at(f"/t-{each}/{slot}", "order", n) for each, slot, n in copies)
        else:
            inserted = [(BUSY, f"{each}-{slot}", n) for each, slot, n in copies]
            side.ledger.expect(job_at(receiver_path(BUSY), entity, n) for _, entity, n in inserted)
        owners, entities, numbers = map(list, zip(*inserted, strict=True))
        columns = {"owners": owners, "entities": entities, "numbers": numbers}
        await side.connection.execute(_SPREAD, {**routing_fields(owners[0]), **columns})
        began_s = time.monotonic()
        await side.ledger.drained()
        assert side.ledger.last_s > began_s, "no job has arrived"
        return len(copies) / (side.ledger.last_s - began_s)

    await asyncio.gather(case.start(), baseline.start())
    return [compare_pairs("deliveries", "/s", await run_alternating(case, baseline, plan.rounds, per_s))]


async def backlog(plan: Plan, case: Tenants, baseline: Tenants) -> list[Comparison]:
    """Compares low-traffic p99 latency while a five-endpoint tenant drains a backlog, and while a destination does.

    Each replica is suspended between its rounds.
    """

    async def prepare(side: Tenants, owner: str) -> None:
        await insert_without_triggers(side.connection, _BACKLOG, **routing_fields(owner), jobs=plan.backlog)
        jobs = await _jobs_of_backlog(side, "pending")
        assert len(jobs) == plan.backlog
        side.ledger.expect(jobs)
        await side.start()
        assert await side.ledger.until(lambda: side.ledger.arrived > 500), "the backlog does not drain"
        side.replica.signal(signal.SIGSTOP)

    async def p99s_ms(side: Tenants, _round_index: int) -> list[float]:
        side.replica.signal(signal.SIGCONT)
        await asyncio.sleep(_RESUME_S)
        owners = (QUIET, _QUIET_TENANT) if side is case else (QUIET,)
        # End a round early on a fast machine, so that the backlog lasts for all rounds.
        found = await _p99s_ms(side, owners, plan.round_s, max_arrivals=plan.backlog // (2 * plan.rounds))
        side.replica.signal(signal.SIGSTOP)
        return found

    await asyncio.gather(prepare(case, _BUSY_TENANT), prepare(baseline, BUSY))
    before = [side.ledger.awaited for side in (case, baseline)]
    rounds = await run_alternating(case, baseline, plan.rounds, p99s_ms)
    drained = []
    for side, earlier in zip((case, baseline), before, strict=True):
        await side.stop()
        waiting = await _jobs_of_backlog(side, "pending", "blocked")
        drained.append(earlier - side.ledger.awaited)
        assert waiting, "the backlog ran out during the measurement"
        assert drained[-1] > 0, "the backlog made no progress during the measurement"
        side.ledger.excuse(waiting + await _jobs_of_backlog(side, "running"))
    print(f"  backlog jobs delivered: {drained[0]} for the tenant, {drained[1]} for the destination", flush=True)
    return [
        compare_pairs("quiet_tenant_p99", "ms", [(tenant, other) for (_, tenant), (other,) in rounds]),
        compare_pairs("quiet_destination_p99", "ms", [(destination, other) for (destination, _), (other,) in rounds]),
    ]


async def hosts(plan: Plan, case: Tenants, baseline: Tenants) -> list[Comparison]:
    """Compares the CPU time per job for endpoints on distinct hosts with one destination that closes connections.

    Throughput would be misleading, because the in-process receivers spend as long on a handshake as the replica does.
    """

    async def ms_per_job(side: Tenants, round_index: int) -> float:
        jobs, pid = plan.hosts // plan.rounds, side.replica.process.pid
        numbers = range(round_index * jobs, (round_index + 1) * jobs)
        if side is case:
            insert, target = EACH_HOST, {"topic": TOPIC}
            side.ledger.expect(job_at(receiver_path(f"host-{n}"), "news") for n in numbers)
        else:
            insert, target = _ONE_HOST, routing_fields(BUSY)
            side.ledger.expect(job_at(receiver_path(BUSY), f"news-{n}") for n in numbers)
        before_s = cpu.process_cpu_s(pid)
        await side.connection.execute(insert, {**target, "first": numbers.start, "jobs": jobs})
        await side.ledger.drained()
        return 1000 * (cpu.process_cpu_s(pid) - before_s) / jobs

    await asyncio.gather(case.start(), baseline.start())
    return [compare_pairs("hosts", "ms", await run_alternating(case, baseline, plan.rounds, ms_per_job))]


async def waits_ms(
    side: Tenants, owners: Sequence[str], per_s: float, *, until: Callable[[int], bool]
) -> list[list[float]]:
    """Commits `per_s` single jobs per second for each owner, and returns their latencies in ms, grouped by owner.

    After each round of one job per owner, calls `until` with the number of rounds so far, and stops if it returns true.
    """

    def is_done(jobs: int) -> bool:
        rounds, rest = divmod(jobs, len(owners))
        return not rest and until(rounds)

    committed = await commit_at_rate(side.commit, owners, per_s * len(owners), until=is_done)
    waits = [1000 * each for each in (await side.ledger.waits_s(committed, WAIT_TIMEOUT_S)).values()]
    return [waits[number :: len(owners)] for number in range(len(owners))]


async def _p99s_ms(side: Tenants, owners: Sequence[str], seconds: float, *, max_arrivals: int) -> list[float]:
    """Commits single jobs for each owner, and returns each owner's p99 latency in ms."""
    enough = side.ledger.arrived + max_arrivals

    def is_done(rounds: int) -> bool:
        return rounds >= seconds * _QUIET_PER_S or side.ledger.arrived >= enough

    return [p99(latencies) for latencies in await waits_ms(side, owners, _QUIET_PER_S, until=is_done)]


async def _jobs_of_backlog(side: Tenants, *statuses: str) -> list[Job]:
    return [job_at(*row) for row in await rows(side.connection, _JOBS_OF_BACKLOG, list(statuses), BUSY, _BUSY_TENANT)]
