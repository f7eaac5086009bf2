"""Payloads of 1 MiB in every slot, and what a limit on memory leaves of a replica."""

import asyncio
import resource
from pathlib import Path

import pytest
from aiohttp import web

from tests.stress.faults.bench import BACK_S, Bench, killed_above, resident_kib
from tests.stress.faults.conftest import Report
from tests.support.receiver import Arrival
from tests.support.table import value

pytestmark = pytest.mark.timeout(180)

MIB = 1_048_576
JOBS, KILLS = 150, 3
BUDGET_MIB = 16
# What a process needs and its budget (docs/reference/measurements.md), with room for twice the budget.
LIMIT_KIB = (80 + 3 * BUDGET_MIB) * 1024
# On a busy machine a request may miss its deadline, which is recorded and charged.
RELEASED_UNCHARGED = """
SELECT sum(attempts - 1) = (SELECT count(*) FROM outbox.attempt WHERE error_class <> 'lease_expired')
       AND sum(claims) > sum(attempts)
  FROM outbox.job
"""


async def slow(_: Arrival) -> web.StreamResponse:
    """Accepts after a moment, so that many requests are out at once."""
    await asyncio.sleep(0.3)
    return web.Response(status=204)


def address_space(process):
    """The bytes that RLIMIT_AS limits."""
    return int(Path(f"/proc/{process.pid}/statm").read_text().split()[0]) * resource.getpagesize()


@pytest.mark.quick
async def test_payloads_of_1_mib_stay_within_the_payload_budget(bench: Bench, report: Report) -> None:
    bench.receiver.answer = slow
    bench.replica = {"payload_budget_bytes": BUDGET_MIB * MIB}
    await bench.insert(JOBS, payload_bytes=MIB - 2)
    process = bench.start()
    await bench.all_done(process)
    recovery_s = await bench.recovers()
    assert resident_kib(process, most=True) < LIMIT_KIB
    assert await bench.ends(process) == 0
    report(await bench.judged(), recovery_s, BACK_S)


@pytest.mark.quick
async def test_a_claim_whose_result_does_not_fit_into_memory_costs_no_attempt(bench):
    bench.replica = {"lease_s": 600}
    process = bench.start()
    await bench.recovers(within_s=60)
    resource.prlimit(process.pid, resource.RLIMIT_AS, (address_space(process) + 24 * MIB, resource.RLIM_INFINITY))
    await bench.insert(JOBS, payload_bytes=MIB - 2)
    await bench.says("resources_exhausted", within_s=60)
    resource.prlimit(process.pid, resource.RLIMIT_AS, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    await bench.all_done(process)
    assert await value(bench.connection, RELEASED_UNCHARGED)
    assert bench.log.count('"resource": "memory"') == 1
    await bench.judged()


async def test_kills_at_the_memory_limit_cost_attempts_but_no_job(bench: Bench, report: Report) -> None:
    bench.receiver.answer = slow
    await bench.insert(JOBS, payload_bytes=MIB - 2)
    for _ in range(KILLS):
        # The usual budget is 256 MiB, more than the limit leaves room for.
        await killed_above(bench.start(name="small"), LIMIT_KIB)
    assert await value(bench.connection, "SELECT count(*) FROM outbox.job WHERE status = 'running'") > 0
    bench.replica = {"payload_budget_bytes": BUDGET_MIB * MIB}
    process = bench.start(name="budgeted")
    recovery_s = await bench.recovers()
    await bench.all_done(process)
    # The same limit is enough for one whose budget fits into it.
    assert resident_kib(process, most=True) < LIMIT_KIB
    assert await value(bench.connection, "SELECT max(attempts) FROM outbox.job") <= KILLS + 1
    assert await bench.ends(process) == 0
    report(await bench.judged(), recovery_s, BACK_S)
