"""Commands wait up to `database.connect_timeout_s` for a slow server, such as a paused Aurora cluster."""

import asyncio

import pytest
from psycopg.conninfo import conninfo_to_dict

from tests.support.proxies.counting import CountingProxy

COMMANDS = [("status",), ("check",), ("migrate",), ("migrate", "--check")]
# This exceeds the time limit for the whole schema comparison under the default timeout.
RESUME_S = 11


@pytest.fixture
async def paused(database):
    """Yields a proxy and an event. The proxy forwards nothing until the event is set."""
    resumed = asyncio.Event()

    async def hold(*_):
        await resumed.wait()

    async with CountingProxy(int(conninfo_to_dict(database)["port"])) as proxy:
        proxy.hook = hold
        yield proxy, resumed
        resumed.set()


def run_all(relay, dsn, timeout_s):
    variables = {"RELAY_DATABASE_DSN": dsn, "RELAY_DATABASE_CONNECT_TIMEOUT_S": str(timeout_s)}
    return asyncio.gather(*(relay(*command, **variables) for command in COMMANDS))


async def test_connection_timeout_suggests_raising_connect_timeout_s(relay, database, paused):
    results = await run_all(relay, paused[0].dsn(database), 2)
    assert ["raise database.connect_timeout_s" in each.out + each.err for each in results] == [True] * len(COMMANDS)


@pytest.mark.long
async def test_commands_wait_for_a_slow_server_within_connect_timeout_s(relay, database, paused):
    proxy, resumed = paused

    async def resume_late(*_):
        if len(proxy.links) == len(COMMANDS):
            asyncio.get_running_loop().call_later(RESUME_S, resumed.set)
        await resumed.wait()

    await relay("sync")
    proxy.hook = resume_late
    results = await run_all(relay, proxy.dsn(database), 60)
    assert [each.code for each in results] == [(await relay(*command)).code for command in COMMANDS]
