"""An unresponsive or locked database, while other databases wait for one of the `max_awake` slots."""

import asyncio

import psycopg
import pytest

from tests.support.databases import run
from tests.support.waiting import WAIT_TIMEOUT_S, eventually

LONG_S = 2 * WAIT_TIMEOUT_S


async def test_unresponsive_database_gives_up_its_max_awake_slot_and_is_woken_later(sleepers, several):
    await sleepers.configure(several("silent", "healthy"), database={"max_awake": 1, "connect_timeout_s": LONG_S})
    await sleepers.start_asleep()
    [dbname], may_respond = sleepers.dbnames("silent"), asyncio.Event()

    async def hold(link, _reply):
        if link.dbname == dbname:
            await may_respond.wait()

    sleepers.proxy.hook = hold
    waiting = await sleepers.insert("silent")
    await sleepers.wake("silent")
    await eventually(lambda: sleepers.proxy.open(dbname), "the silent database has the place")
    await sleepers.deliver("healthy")
    may_respond.set()
    await waiting.delivered()
    assert sleepers.complaints() == []


@pytest.mark.long
async def test_locked_database_gives_up_its_max_awake_slot_without_a_warning(sleepers, several):
    await sleepers.configure(several("locked", "healthy"), database={"max_awake": 1})
    await sleepers.start_asleep()
    async with await psycopg.AsyncConnection.connect(sleepers.dsns["locked"]) as locker:
        await locker.execute("LOCK outbox.job")
        await sleepers.wake("locked")
        await sleepers.deliver("healthy")
    await sleepers.deliver("locked")
    assert sleepers.complaints() == []


@pytest.mark.long
@pytest.mark.parametrize("lock", ["SELECT FROM outbox.job FOR UPDATE", "LOCK outbox.job"], ids=["row", "table"])
async def test_database_that_cannot_record_an_outcome_stays_awake_and_another_sleeps_instead(sleepers, several, lock):
    await sleepers.configure(several("locked", "busy", "waiting"), database={"max_awake": 2})
    await sleepers.start_asleep()
    original_responder = sleepers.receiver.responder

    async with await psycopg.AsyncConnection.connect(sleepers.dsns["locked"]) as locker:

        async def lock_first(arrival):
            sleepers.receiver.responder = original_responder
            await locker.execute(lock)
            return await original_responder(arrival)

        sleepers.receiver.responder = lock_first
        await sleepers.deliver("locked")
        await sleepers.deliver("busy")
        waiting = await sleepers.insert("waiting")

        async def ask_again():
            await sleepers.wake("busy")  # a wake request counts as activity
            await sleepers.wake("waiting")
            return waiting.accepted

        await eventually(ask_again, "the waiting job is delivered")
        assert await run(sleepers.dsns["locked"], "SELECT count(*) FROM outbox.replica") == [(1,)]

    await sleepers.asleep()
    assert await run(sleepers.dsns["locked"], "SELECT DISTINCT status, attempts FROM outbox.job") == [("done", 1)]
