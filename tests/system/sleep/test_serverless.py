"""A PostgreSQL that is stopped while its database sleeps, and started by the first connection."""

import asyncio

import pytest

from relay.local.sandbox import Sandbox
from tests.support.configuration import SINGLE
from tests.support.databases import run
from tests.support.majors import binaries
from tests.support.postgres import Postgres
from tests.support.proxies.counting import Serverless
from tests.support.surroundings import MAJOR, OPTIONS
from tests.system.sleep.sleepers import NEVER_S, PATIENCE_S

CONNECT_TIMEOUT_S = 2


@pytest.fixture(scope="module")
def own():
    with Sandbox() as sandbox, Postgres(sandbox, binaries=binaries(MAJOR), options=OPTIONS, tcp=True) as postgres:
        yield postgres


@pytest.fixture
async def proxy(own):
    async with Serverless(own) as proxy:
        yield proxy
    if own.pid is None:
        own.start()


@pytest.mark.long
@pytest.mark.parametrize(
    ("by", "delay_s"),
    [("request", 0), ("visit", 0), ("request", CONNECT_TIMEOUT_S + 1)],
    ids=["request", "visit", "start-outlasts-connect-timeout"],
)
async def test_a_stopped_server_raises_no_alarm_and_costs_no_attempt(site, own, by, delay_s):
    dsn = own.create_database(f"{by}_{delay_s}")
    visit_s = 2 if by == "visit" else NEVER_S
    await site.configure({SINGLE: dsn}, database={"visit_s": visit_s, "connect_timeout_s": CONNECT_TIMEOUT_S})
    await site.start_asleep()
    # The job is due only after the next visit could have begun, so nothing delivers it before the server stops.
    job = await site.insert(SINGLE, after_s=1 if by == "visit" else 0)
    site.proxy.delay_s = delay_s
    answers = set()
    async with asyncio.timeout(PATIENCE_S):
        while not await site.proxy.suspend():
            await site.asleep()
        if by == "request":
            answers.add((await site.get("/readyz")).status_code)
            assert own.pid is None
            await site.wake(SINGLE)
        while not (job.accepted and site.proxy.starts):
            answers.add((await site.get("/readyz")).status_code)
            await asyncio.sleep(0.02)
    await site.asleep()

    assert (answers, site.proxy.starts, job.attempts) == ({200}, 1, [1])
    assert await run(dsn, "SELECT status, attempts FROM outbox.job") == [("done", 1)] * 2
    assert site.complaints() == []
