"""Receivers that answer slowly leave slots to the others."""

import asyncio

import pytest
from aiohttp import web

from relay.engine.flow.fair_slots import SLOW_S
from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import add
from tests.support.table import until

SLOTS, SLOW = 16, 14
INSERT = """
INSERT INTO outbox.job (tenant, destination, topic, payload)
SELECT %s, %s, 'order.paid', '{}' FROM generate_series(1, %s)
"""


@pytest.mark.parametrize("kind", ["endpoints", "destinations"])
async def test_slow_receivers_hold_three_quarters_and_delay_no_other(installation, connection, receiver, kind):
    first_answers, later_answers = asyncio.Event(), asyncio.Event()

    async def answer(arrival):
        if arrival.path == "/slow":
            await (later_answers if first_answers.is_set() else first_answers).wait()
        return web.Response(status=204)

    async def insert(name, jobs):
        await connection.execute(INSERT, (name, None, jobs) if kind == "endpoints" else (None, name, jobs))

    receiver.answer = answer
    slow = {f"slow-{number}": receiver.url("/slow") for number in range(SLOW)}
    urls = {**slow, "healthy": receiver.url("/healthy")}
    if kind == "endpoints":
        await enable(installation, replica={"connection_budget": 2 * SLOTS})
        for tenant, url in urls.items():
            await add(connection, tenant, url)
    else:
        installation.configure({name: {"url": url} for name, url in urls.items()}, replica={"connection_budget": SLOTS})
        assert (await installation.command("sync")).code == 0
    # With one job each, all of them get their first request at once.
    await installation.start()
    for number, name in enumerate(slow, start=1):
        await insert(name, 1)
        await receiver.wait_arrived(number)
    asyncio.get_running_loop().call_later(1.1 * SLOW_S, first_answers.set)
    await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job")

    for name in slow:
        await insert(name, 10)
    await receiver.wait_arrived(SLOW + SLOTS * 3 // 4)
    await insert("healthy", 20)

    await receiver.wait_for(SLOW + 20)
    assert sum(each.ended is None for each in receiver.arrivals) == SLOTS * 3 // 4
    later_answers.set()
    await until(connection, "SELECT bool_and(status = 'done' AND attempts = 1) FROM outbox.job")
