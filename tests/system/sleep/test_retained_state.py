"""A destination's outage state is saved when its database goes to sleep. These tests have no periodic visits."""

import asyncio

import pytest

from tests.support.databases import run

#: Long enough that a request ends after the writes that a replica makes when it wakes a database.
REQUEST_S = 0.8
FAILING = "SELECT failing_since IS NOT NULL FROM outbox.destination WHERE name = 'shop'"
PAUSED = "SELECT paused_at IS NOT NULL FROM outbox.destination WHERE name = 'shop'"
PAUSED_OR_DONE = """SELECT EXISTS (SELECT FROM outbox.destination WHERE paused_at IS NOT NULL)
                           OR NOT EXISTS (SELECT FROM outbox.job WHERE status <> 'done')"""
#: Makes a recorded outage 1 hour older.
AN_HOUR_PASSES = "UPDATE outbox.destination SET failing_since = failing_since - interval '1 hour'"


@pytest.fixture(autouse=True)
def _slow_receiver(sleepers):
    usual = sleepers.receiver.responder

    async def slowly(arrival):
        await asyncio.sleep(REQUEST_S)
        return await usual(arrival)

    sleepers.receiver.responder = slowly


async def fail_once(sleepers, database):
    """Makes a job fail its only attempt, and waits until the database sleeps."""
    before = len(sleepers.receiver.completed)
    await sleepers.insert(database, failures=1, max_attempts=1)
    await sleepers.wake(database)
    await sleepers.receiver.wait_for(before + 1)
    await sleepers.asleep()


async def test_failure_just_before_sleep_is_recorded_as_the_start_of_an_outage(sleepers, dsns):
    await sleepers.configure(dsns, endpoints=None)
    await sleepers.start()
    name = min(dsns)

    await fail_once(sleepers, name)

    assert await run(dsns[name], FAILING) == [(True,)]


async def test_delivery_just_before_sleep_clears_the_recorded_outage(sleepers, dsns):
    await sleepers.configure(dsns, endpoints=None)
    name = min(dsns)
    await run(dsns[name], "UPDATE outbox.destination SET failing_since = now(), failing_why = 'answered 500'")
    await sleepers.start()

    await sleepers.deliver(name)
    await sleepers.asleep()

    assert await run(dsns[name], FAILING) == [(False,)]


@pytest.mark.long
async def test_finished_outage_does_not_count_toward_pause_after_s_in_the_next_outage(sleepers, several):
    dsns = several("north")
    each_second = {"base_s": 1, "cap_s": 1}
    await sleepers.configure(
        dsns, {"shop": {"pause_after_s": 600, "retry": each_second}}, database={"sleep_after_s": 1}, endpoints=None
    )
    await sleepers.start()
    name = min(dsns)
    job = await sleepers.insert(name, failures=1_000, max_attempts=1_000)
    await sleepers.wake(name)
    await sleepers.until(name, FAILING)
    job.failures = 0
    await job.delivered()
    await sleepers.asleep()
    await sleepers.deliver(name)
    await sleepers.asleep()
    await run(dsns[name], AN_HOUR_PASSES)

    # Four failures last long enough for the replica to report them.
    await sleepers.insert(name, failures=4)
    await sleepers.wake(name)
    await sleepers.until(name, PAUSED_OR_DONE)

    assert await run(dsns[name], PAUSED) == [(False,)]
