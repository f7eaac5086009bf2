"""A manual retry or a URL change ends an endpoint's retry backoff and Retry-After delay."""

import asyncio

import pytest

from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import add, insert, numbers, wait_for_status
from tests.support.installation import NO_EARLY_TRIES
from tests.support.queries import until, value
from tests.support.receiver import accept, status

SLOW = {"retry": {"base_s": 3_600, "cap_s": 3_600, **NO_EARLY_TRIES}, "probe_cap_s": 3_600}
WAITS = "SELECT status = 'pending' AND run_at > now() + interval '50 min' FROM outbox.job WHERE id = %s"
CHANGE_URL = "SELECT outbox.change_endpoint('acme', %s, url => %s)"
HUGE_RETRY_AFTER = status(429, Retry_After="99999999")


@pytest.mark.parametrize("how", ["endpoint", "job", "sql"])
async def test_endpoint_retry_command_or_url_change_ends_a_retry_after_delay_and_keeps_job_order(
    installation, connection, receiver, how
):
    await enable(installation, SLOW)
    name = await add(connection, "acme", receiver.url())
    jobs = [await insert(connection, "acme", number, "order-1") for number in range(3)]
    receiver.responder = HUGE_RETRY_AFTER
    await installation.start()
    await until(connection, WAITS, jobs[0])
    receiver.responder = accept

    if how == "sql":
        await connection.execute(CHANGE_URL, (name, receiver.url("/new")))
    else:
        done = await installation.command("endpoint", "retry", name, *([str(jobs[1])] if how == "job" else []))
        assert done.code == 0, done.error

    await wait_for_status(connection, jobs[-1], "done")
    assert numbers(receiver.arrivals) == [0, 0, 1, 2]


async def test_late_retry_after_header_from_the_old_url_does_not_delay_jobs_for_the_new_url(
    installation, connection, receiver
):
    await enable(installation, SLOW)
    name, may_respond = await add(connection, "acme", receiver.url("/old")), asyncio.Event()

    async def respond(arrival):
        if arrival.path == "/new":
            return await accept(arrival)
        await may_respond.wait()
        return await HUGE_RETRY_AFTER(arrival)

    receiver.responder = respond
    await installation.start()
    first = await insert(connection, "acme")
    await receiver.wait_arrived(1)
    await connection.execute(CHANGE_URL, (name, receiver.url("/new")))
    await wait_for_status(connection, await insert(connection, "acme"), "done")
    may_respond.set()
    await until(connection, WAITS, first)

    await wait_for_status(connection, await insert(connection, "acme"), "done")


async def test_endpoint_retry_command_ends_a_retry_after_delay_that_is_not_stored_yet(
    installation, connection, receiver
):
    """An in-flight request keeps the replica's queue alive, and a row lock keeps the Retry-After from being stored."""
    await enable(installation, SLOW)
    name, may_respond = await add(connection, "acme", receiver.url()), [asyncio.Event(), asyncio.Event()]

    async def respond(arrival):
        [number] = numbers([arrival])
        await may_respond[number].wait()
        return await (accept if number else HUGE_RETRY_AFTER)(arrival)

    receiver.responder = respond
    refused, _ = [await insert(connection, "acme", number) for number in range(2)]
    await installation.start()
    await receiver.wait_arrived(2)
    async with connection.transaction():
        await connection.execute("SELECT FROM outbox.endpoint FOR UPDATE")
        may_respond[0].set()
        await until(connection, WAITS, refused)
    receiver.responder = accept

    await installation.succeed("endpoint", "retry", name)
    await until(connection, "SELECT run_at <= now() FROM outbox.job WHERE id = %s", refused)
    may_respond[1].set()

    await wait_for_status(connection, refused, "done")
    assert await value(connection, "SELECT count(*) FROM outbox.attempt") == 1


async def test_job_retry_command_ends_an_endpoints_retry_after_delay(installation, connection, receiver):
    await enable(installation, SLOW)
    await add(connection, "acme", receiver.url())
    refused = await insert(connection, "acme")
    receiver.responder = HUGE_RETRY_AFTER
    await installation.start()
    await until(connection, WAITS, refused)
    later = await insert(connection, "acme", 1)
    receiver.responder = accept

    await installation.succeed("job", "retry", "--tenant", "acme", "--yes")

    for job in (refused, later):
        await wait_for_status(connection, job, "done")
