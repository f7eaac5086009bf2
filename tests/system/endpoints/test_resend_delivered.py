"""A running replica delivers a resent time range in order, without delaying other tenants."""

import asyncio

import pytest

from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import add, insert, numbers, wait_for_status
from tests.support.moves import move_jobs
from tests.support.queries import until, value
from tests.support.receiver import accept, status

ALL_DONE = "SELECT bool_and(status = 'done') FROM outbox.job"
QUICK_RETRIES = {"retry": {"base_s": 0.01, "factor": 1, "max_attempts": 4}}


async def resend(installation, name):
    done = await installation.command("endpoint", "resend", name, "--delivered", "--since", "1h")
    assert done.code == 0, done.error


def hold_acme(receiver):
    """Makes acme's requests wait until the returned event is set."""
    released = asyncio.Event()

    async def respond(arrival):
        if arrival.path == "/acme":
            await released.wait()
        return await accept(arrival)

    receiver.responder = respond
    return released


async def test_running_job_is_repeated_between_resent_and_waiting_jobs(installation, connection, receiver):
    await enable(installation)
    name = await add(connection, "acme", receiver.url("/acme"))
    ids = {number: await insert(connection, "acme", number, "order-1") for number in (2, 1, 0)}
    await move_jobs(connection, ids[1], ids[2])
    await installation.start()
    await until(connection, ALL_DONE)
    released = hold_acme(receiver)
    running = await insert(connection, "acme", 3, "order-1")
    await insert(connection, "acme", 4, "order-1")
    await wait_for_status(connection, running, "running")

    await resend(installation, name)
    released.set()

    arrivals = await receiver.wait_for(9)
    assert numbers(arrivals) == [0, 1, 2, 3, 0, 1, 2, 3, 4]
    assert [each.key for each in arrivals[4:8]] == [each.key for each in arrivals[:4]]
    assert [each.headers.get("Relay-Redrive") for each in arrivals[3:]] == [None, *["true"] * 4, None]


@pytest.mark.long
async def test_receiver_that_rejects_duplicates_gets_the_next_new_event(installation, connection, receiver):
    await enable(installation, QUICK_RETRIES)
    name = await add(connection, "acme", receiver.url("/acme"))
    await insert(connection, "acme", 0, "order-1")
    replica = await installation.start()
    await until(connection, ALL_DONE)
    receiver.responder = lambda arrival: (status(409) if "Relay-Redrive" in arrival.headers else accept)(arrival)

    await resend(installation, name)
    await insert(connection, "acme", 1, "order-1")

    await replica.event("resend_refused")
    await until(connection, ALL_DONE)
    assert numbers(receiver.arrivals) == [0, 0, 0, 0, 0, 1]


async def test_endpoint_is_not_failing_after_a_refused_resend(installation, connection, receiver):
    await enable(installation, QUICK_RETRIES)
    name = await add(connection, "acme", receiver.url("/acme"))
    await insert(connection, "acme", 0, "order-1")
    replica = await installation.start()
    await until(connection, ALL_DONE)
    receiver.responder = status(409)
    await resend(installation, name)
    await replica.event("resend_refused")
    assert await value(connection, "SELECT failing_since FROM outbox.endpoint") is None


@pytest.mark.long
async def test_large_resend_keeps_ordering_across_batches_and_blocks_no_other_tenant(
    installation, connection, receiver
):
    await enable(installation)
    name = await add(connection, "acme", receiver.url("/acme"))
    await add(connection, "globex", receiver.url("/globex"))
    await connection.execute(
        "INSERT INTO outbox.job (tenant, topic, entity_key, payload) SELECT 'acme', 'order.paid', 'order-' || n % 100,"
        " json_build_object('n', n) FROM generate_series(0, 599) n;"
        "UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now()"
    )
    released = hold_acme(receiver)
    await installation.start()

    await resend(installation, name)
    await receiver.wait_arrived(1)
    await wait_for_status(connection, await insert(connection, "globex"), "done")
    released.set()

    resent = numbers(each for each in await receiver.wait_for(601) if each.path == "/acme")
    assert sorted(resent, key=lambda n: n % 100) == sorted(range(600), key=lambda n: n % 100)
