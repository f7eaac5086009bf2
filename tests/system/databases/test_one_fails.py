"""Failures that come from one database hold back that database. A receiver that is down gets only probes."""

import asyncio
import math
import time

import pytest

from tests.support.databases import insert, origins
from tests.support.ports import free_port
from tests.support.receiver import status
from tests.system.sleep.sleepers import PATIENCE_S, SLEEPLESS, eventually

FAILURES_TO_OPEN = 10
ALWAYS = 1_000_000
#: With one slot, no request is on its way when the breaker opens. So each later one is a probe.
SHOP = {"max_in_flight": 1, "retry": {"base_s": 0.05, "cap_s": 0.05, "max_attempts": 1_000}}
LONG = pytest.mark.long


@pytest.fixture(params=[SLEEPLESS, {}], ids=["awake", "sleeping"])
def mode(request):
    """The group `database`."""
    return request.param


def most_probes(since_s):
    """How many probes can have come since then, after pauses of 1, 2, 4 … s. A slow machine only raises this."""
    return int(math.log2(1 + time.monotonic() - since_s))


async def open_breaker(site):
    """Starts a replica whose breaker the database `broken` opens, and returns the jobs of that database."""
    jobs = [await site.insert("broken", failures=ALWAYS) for _ in range(20)]
    await (await site.start()).event("breaker_opened")
    return jobs


async def test_the_next_probe_goes_to_a_database_that_has_not_failed(site, several, mode):
    broken = [f"broken{number}" for number in range(4)]
    await site.configure(several(*broken[:2], "healthy", *broken[2:]), {"shop": SHOP}, database=mode, endpoints=None)
    usual, advance = site.receiver.answer, asyncio.Event()

    async def hold_the_first_probe(arrival):
        if len(site.receiver.arrivals) > FAILURES_TO_OPEN:
            await advance.wait()
        return await usual(arrival)

    site.receiver.answer = hold_the_first_probe
    for name in broken:
        await site.insert(name, failures=ALWAYS, max_attempts=1)
    await site.start()
    await site.receiver.wait_for(len(broken))
    for name in broken:
        await site.insert(name, failures=ALWAYS)
        await site.wake(name)
    await site.receiver.wait_arrived(FAILURES_TO_OPEN + 1)
    await site.insert("healthy")
    sent = site.proxy.traffic(*site.dbnames("healthy"))
    await site.wake("healthy")
    if mode != SLEEPLESS:
        await eventually(lambda: site.proxy.traffic(*site.dbnames("healthy")) > sent, "the replica has looked")

    advance.set()

    assert origins(await site.receiver.wait_for(FAILURES_TO_OPEN + 2))[FAILURES_TO_OPEN + 1] == "healthy"


async def test_a_database_that_goes_on_failing_gets_only_probes_and_holds_no_other_back(site, several, mode):
    await site.configure(several("broken", "healthy"), {"shop": SHOP}, database=mode, endpoints=None)
    await open_breaker(site)
    replica = site.replicas["one"]
    await site.deliver("healthy")
    await replica.event("breaker_closed")
    closed = origins(site.receiver.arrivals).index("healthy")
    closed_s, opened = site.receiver.arrivals[closed].started, len(replica.logged("breaker_opened"))

    def probes():
        return origins(site.receiver.arrivals[closed:]).count("broken")

    await eventually(lambda: probes() >= 2, "the broken database has had two probes")
    for _ in range(10):
        await site.deliver("healthy")

    # The first probe may follow the success at once.
    assert probes() <= 1 + most_probes(closed_s)
    assert [each for each in replica.logged("breaker_opened")[opened:] if "database" not in each] == []


async def test_a_database_that_was_held_back_gets_its_backlog_once_a_probe_succeeds(site, several, mode):
    await site.configure(several("broken", "healthy"), {"shop": SHOP}, database=mode, endpoints=None)
    jobs = await open_breaker(site)
    await site.deliver("healthy")

    for job in jobs:
        job.failures = 0

    await eventually(lambda: all(job.accepted for job in jobs), "the backlog is delivered")


@pytest.mark.parametrize(
    ("fault", "mode"),
    [
        pytest.param("refused", SLEEPLESS, id="refused-awake"),
        pytest.param("refused", {}, id="refused-sleeping", marks=LONG),
        pytest.param(503, SLEEPLESS, id="503-awake", marks=LONG),
        pytest.param(503, {}, id="503-sleeping", marks=LONG),
        pytest.param(429, SLEEPLESS, id="429-awake", marks=LONG),
    ],
)
async def test_a_receiver_that_is_down_gets_only_probes_however_many_databases_there_are(site, several, fault, mode):
    # More than it takes to open the breaker, so that some have not failed by then.
    dsns = several(*(f"shop{number}" for number in range(FAILURES_TO_OPEN + 4)))
    if fault == "refused":
        shop = {**SHOP, "url": f"http://127.0.0.1:{free_port()}/"}
    else:
        shop, site.receiver.answer = SHOP, status(fault)
    await site.configure(dsns, {"shop": shop}, database=mode, web={"metrics_databases": 1}, endpoints=None)
    for dsn in dsns.values():
        await insert(dsn)

    async def failures():
        series = (await site.metrics()).series
        return sum(value for (name, _), value in series.items() if name == "relay_jobs_retried_total")

    began_s = time.monotonic()
    await site.start()
    async with asyncio.timeout(PATIENCE_S):
        while (failed := await failures()) < FAILURES_TO_OPEN + 2:
            await asyncio.sleep(0.2)

    assert failed <= FAILURES_TO_OPEN + most_probes(began_s)
