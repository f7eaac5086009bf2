"""In a rolling update, the new replica has made its visits before the old one stops. No regular visit helps."""

import asyncio
import signal

import pytest
from aiohttp import web

from tests.support.configuration import SINGLE
from tests.support.ports import free_port
from tests.support.receiver import Receiver
from tests.support.web.server import client


async def old_replica(site, wake_url):
    """Starts the replica "old", and waits until it has visited every database."""
    site.installation.environment["RELAY_WEB_WAKE_URL"] = wake_url
    old = await site.start("old")
    for name in site.dsns:
        await old.event("database_asleep", **({"database": name} if name else {}))
    await site.asleep()
    return old


@pytest.fixture
def begin_stop(site):
    """Stops "old" while it sends a job of the entity "a". The function returns an event that ends this request."""

    async def begin(name):
        answer, arrived, answering = site.receiver.answer, asyncio.Event(), asyncio.Event()

        async def held(arrival):
            site.receiver.answer = answer
            arrived.set()
            await answering.wait()
            return await answer(arrival)

        site.receiver.answer = held
        await site.insert(name, entity="a")
        await site.wake(name, "old")
        await asyncio.wait_for(arrived.wait(), 30)
        site.replicas["old"].signal(signal.SIGTERM)
        await site.replicas["old"].event("stopping")
        return answering

    return begin


async def test_a_stopping_replica_passes_on_the_jobs_that_it_leaves(site, single, begin_stop):
    await site.configure(single)
    await site.start_asleep()
    old = await old_replica(site, site.address())
    answering = await begin_stop(SINGLE)
    left = await site.insert(SINGLE, entity="a")
    answering.set()
    await left.delivered()
    assert (await old.ended(), site.complaints()) == (0, [])


async def test_a_request_to_a_stopping_replica_reaches_another_although_the_address_first_leads_back(
    site, several, begin_stop
):
    async def balance(arrival):
        async with client(site.address("one" if service.answered else "old")) as replica:
            return web.Response(status=(await replica.post(arrival.path, headers=dict(arrival.headers))).status_code)

    await site.configure(several("north", "south"))
    await site.start_asleep()
    async with Receiver(balance) as service:
        await old_replica(site, service.url(""))
        await begin_stop("north")
        job = await site.insert("south")
        await site.wake("south", "old")
        await job.delivered()
        first, second, *_ = await service.wait_for(2)
    assert [(each.path, each.status) for each in (first, second)] == [("/wake/south", 503), ("/wake/south", 202)]


async def test_the_last_replica_stops_in_order_although_nobody_takes_its_requests(site, single, begin_stop):
    await site.configure(single)
    old = await old_replica(site, f"http://127.0.0.1:{free_port()}")
    answering = await begin_stop(SINGLE)
    await site.insert(SINGLE, entity="a")
    answering.set()
    assert (await old.ended(), [each["event"] for each in site.complaints()]) == (0, ["wake_failed"])
