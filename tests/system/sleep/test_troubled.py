"""A database that is silent or locked, while others wait for a place."""

import asyncio

import psycopg
import pytest

from tests.support.databases import run
from tests.system.sleep.sleepers import PATIENCE_S, eventually

LONG_S = 4 * PATIENCE_S


async def test_a_request_for_a_silent_database_yields_its_place_and_is_not_lost(site, several):
    await site.configure(several("silent", "healthy"), database={"max_awake": 1, "connect_timeout_s": LONG_S})
    await site.start_asleep()
    [dbname], answers = site.dbnames("silent"), asyncio.Event()

    async def hold(link, _reply):
        if link.dbname == dbname:
            await answers.wait()

    site.proxy.hook = hold
    waiting = await site.insert("silent")
    await site.wake("silent")
    await eventually(lambda: site.proxy.open(dbname), "the silent database has the place")
    await site.deliver("healthy")
    answers.set()
    await waiting.delivered()
    assert site.complaints() == []


@pytest.mark.long
async def test_a_request_for_a_locked_database_yields_its_place_without_a_warning(site, several):
    await site.configure(several("locked", "healthy"), database={"max_awake": 1})
    await site.start_asleep()
    async with await psycopg.AsyncConnection.connect(site.dsns["locked"]) as locker:
        await locker.execute("LOCK outbox.job")
        await site.wake("locked")
        await site.deliver("healthy")
    await site.deliver("locked")
    assert site.complaints() == []


@pytest.mark.long
@pytest.mark.parametrize("lock", ["SELECT FROM outbox.job FOR UPDATE", "LOCK outbox.job"], ids=["row", "table"])
async def test_a_database_with_a_locked_outcome_keeps_its_place_and_the_next_one_yields(site, several, lock):
    await site.configure(several("locked", "busy", "waiting"), database={"max_awake": 2})
    await site.start_asleep()
    answer = site.receiver.answer

    async with await psycopg.AsyncConnection.connect(site.dsns["locked"]) as locker:

        async def lock_first(arrival):
            site.receiver.answer = answer
            await locker.execute(lock)
            return await answer(arrival)

        site.receiver.answer = lock_first
        await site.deliver("locked")
        await site.deliver("busy")
        waiting = await site.insert("waiting")
        async with asyncio.timeout(PATIENCE_S):
            while not waiting.accepted:
                await site.wake("busy")  # a request counts as work
                await site.wake("waiting")
                await asyncio.sleep(0.02)
        assert await run(site.dsns["locked"], "SELECT count(*) FROM outbox.replica") == [(1,)]

    await site.asleep()
    assert await run(site.dsns["locked"], "SELECT DISTINCT status, attempts FROM outbox.job") == [("done", 1)]
