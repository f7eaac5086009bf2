"""Serverless PostgreSQL: the server is stopped while its database sleeps, and started by the next connection."""

import pytest

from tests.support.configuration import SINGLE
from tests.support.databases import run
from tests.support.environment import MAJOR, OPTIONS, new_sandbox
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.proxies.counting import ServerlessProxy
from tests.support.waiting import eventually
from tests.system.sleep.sleepers import NEVER_S

CONNECT_TIMEOUT_S = 2


@pytest.fixture(scope="module")
def dedicated_server():
    with new_sandbox() as sandbox, Postgres(sandbox, binaries=binaries(MAJOR), options=OPTIONS, tcp=True) as postgres:
        yield postgres


@pytest.fixture
async def proxy(dedicated_server):
    async with ServerlessProxy(dedicated_server) as proxy:
        yield proxy
    if dedicated_server.pid is None:
        dedicated_server.start()


@pytest.mark.long
@pytest.mark.parametrize(
    ("by", "delay_s"),
    [("request", 0), ("visit", 0), ("request", CONNECT_TIMEOUT_S + 1)],
    ids=["request", "visit", "start-outlasts-connect-timeout"],
)
async def test_suspended_server_keeps_the_replica_ready_and_causes_no_warning_or_retry(
    sleepers, dedicated_server, by, delay_s
):
    dsn = dedicated_server.create_database(f"{by}_{delay_s}")
    visit_s = 2 if by == "visit" else NEVER_S
    await sleepers.configure({SINGLE: dsn}, database={"visit_s": visit_s, "connect_timeout_s": CONNECT_TIMEOUT_S})
    await sleepers.start_asleep()
    # The job is due only after the next visit could have begun, so nothing delivers it before the server stops.
    job = await sleepers.insert(SINGLE, after_s=1 if by == "visit" else 0)
    sleepers.proxy.delay_s = delay_s
    statuses = set()

    async def suspend():
        await sleepers.asleep()
        return await sleepers.proxy.suspend()

    async def is_delivered():
        statuses.add((await sleepers.get("/readyz")).status_code)
        return job.accepted and sleepers.proxy.starts

    await eventually(suspend)
    if by == "request":
        statuses.add((await sleepers.get("/readyz")).status_code)
        assert dedicated_server.pid is None
        await sleepers.wake(SINGLE)
    await eventually(is_delivered)
    await sleepers.asleep()

    assert (statuses, sleepers.proxy.starts, job.attempts) == ({200}, 1, [1])
    assert await run(dsn, "SELECT status, attempts FROM outbox.job") == [("done", 1)] * 2
    assert sleepers.complaints() == []
