"""What brings a replica back to a database. Unless a test sets `visit_s`, no regular visit helps."""

import asyncio
from collections import Counter

import pytest

from tests.support.configuration import SINGLE
from tests.support.databases import run
from tests.system.sleep.sleepers import PATIENCE_S, eventually

TERMINATE = b"X\0\0\0\x04"
#: Moments of falling asleep, by the client's latest request and by whether the server has replied to it.
MOMENTS = {
    "before the last look": lambda link, reply: b"outbox.visit" in link.request and not reply,
    "after the last look": lambda link, reply: b"outbox.visit" in link.request and reply,
    "after leaving": lambda link, reply: b"DELETE FROM outbox.replica r WHERE r.name =" in link.request and reply,
    "at the first disconnection": lambda link, _reply: link.request.endswith(TERMINATE),
}


async def test_a_retry_wakes_the_database(site, dsns):
    await site.configure(dsns)
    name = next(iter(dsns))
    job = await site.insert(name, failures=1)
    await site.start()
    await job.delivered()
    assert job.attempts == [1, 2]


@pytest.mark.long
async def test_a_scheduled_job_wakes_the_database(site, dsns):
    await site.configure(dsns)
    await site.start_asleep()
    name = next(iter(dsns))
    job = await site.insert(name, after_s=2)
    await site.wake(name)
    await job.delivered()
    assert job.attempts == [1]


@pytest.mark.long
async def test_the_end_of_a_pause_wakes_the_database(site, single):
    await site.configure(single)
    await site.start_asleep()
    await site.command(SINGLE, "pause", "shop", "--for", "2s")
    job = await site.insert(SINGLE)
    await site.wake(SINGLE)
    await job.delivered()
    assert job.attempts == [1]


async def insert_at(site, name, moment):
    """Holds the data of this moment back until a job is committed and its wake request is answered."""
    inserted = asyncio.get_running_loop().create_future()

    async def hook(link, reply):
        if MOMENTS[moment](link, reply):
            site.proxy.hook = None
            job = await site.insert(name)
            await site.wake(name)
            inserted.set_result(job)

    site.proxy.hook = hook
    return inserted


async def test_a_request_while_the_database_falls_asleep_is_not_lost(site, dsns):
    # Without prepared statements, the proxy sees the text of each.
    await site.configure(dsns, database={"prepared_statements": False, "sleep_after_s": 0.5})
    await site.start_asleep()
    name = next(iter(dsns))
    for moment in MOMENTS:
        first = await site.insert(name)
        await site.wake(name)
        await first.delivered()
        inserted = await insert_at(site, name, moment)
        await eventually(inserted.done, f"the moment {moment} has come")
        await eventually(lambda inserted=inserted: inserted.result().accepted, f"the job from {moment} is delivered")
        await site.asleep()


async def test_a_request_during_a_visit_that_finds_nothing_is_not_lost(site, dsns):
    await site.configure(dsns)
    await site.start()
    name = next(iter(dsns))
    await eventually(lambda: site.proxy.of(*site.dbnames(name)), "the first visit has begun")
    await site.asleep()
    inserted = await insert_at(site, name, "after the last look")
    await site.wake(name)
    await eventually(inserted.done, "a visit has looked")
    await inserted.result().delivered()


async def test_a_request_opens_no_connection_for_a_visit(site, dsns):
    await site.configure(dsns)
    await site.start_asleep()
    name, before = next(iter(dsns)), len(site.proxy.links)
    job = await site.insert(name)
    await site.wake(name)
    await job.delivered()
    await site.asleep()
    assert {link.is_visit for link in site.proxy.links[before:]} == {False}


async def test_a_request_without_a_job_leaves_the_database_asleep(site, dsns):
    await site.configure(dsns, database={"prepared_statements": False})
    await site.start_asleep()
    before = len(site.proxy.links)
    await site.wake(next(iter(dsns)))
    await eventually(lambda: site.proxy.links[before:] and not site.proxy.open(), "the replica has looked")
    assert [(link.count("visit_work"), link.count("join")) for link in site.proxy.links[before:]] == [(1, 0)]


async def test_retention_happens_in_a_sleeping_database(site, dsns):
    await site.configure(dsns, database={"visit_s": 0.5}, retention={"done_s": 3})
    await site.start_asleep()
    async with asyncio.timeout(PATIENCE_S):
        for dsn in dsns.values():
            while await run(dsn, "SELECT id FROM outbox.job"):
                await asyncio.sleep(0.1)
    await site.asleep()


@pytest.mark.long
async def test_more_busy_databases_than_may_be_awake_all_progress_within_the_connections(site, several):
    max_awake, pool_size = 2, 2
    names = [f"busy{number}" for number in range(6)]
    # No database is ever idle for this long, so only the end of a turn lets another one in.
    settings = {"max_awake": max_awake, "pool_size": pool_size, "sleep_after_s": 600}
    await site.configure(several(*names), database=settings)
    await site.start()
    async with asyncio.timeout(PATIENCE_S):
        while len({job.database for job in site.jobs if job.accepted}) < len(names):
            for name in names:
                await site.insert(name, entity="order")
                await site.wake(name)
            await asyncio.sleep(0.05)
    for job in site.jobs:
        await job.delivered()
    assert Counter(tuple(job.attempts) for job in site.jobs) == {(1,): len(site.jobs)}
    assert site.proxy.peak <= max_awake * (pool_size + 1) + 6
    assert site.complaints() == []
