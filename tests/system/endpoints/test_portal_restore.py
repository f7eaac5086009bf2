"""A customer who restores a backup and presses the portal's main buttons ends with every entity's newest state."""

import asyncio
import copy
import html
import itertools
import json
import re
from dataclasses import dataclass, field

import httpx
import pytest

from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import add, insert
from tests.support.ports import free_port
from tests.support.queries import until, value
from tests.support.receiver import accept
from tests.support.web.forms import hidden_fields
from tests.support.web.portal import BASE, ORIGIN, open_session, text

ENTITIES = 60
TOKEN = "endpoints-token-0123456789"
ALL_DONE = "SELECT bool_and(status = 'done') FROM outbox.job"


@dataclass
class Store:
    """The database of a receiver that ignores duplicates, and that stores the last event of each entity."""

    keys: set[str] = field(default_factory=set)
    states: dict[int, int] = field(default_factory=dict)


class Shop:
    """The application and the customer's receiver. Event `n` belongs to the entity `n % ENTITIES`."""

    def __init__(self, connection):
        self.connection, self.store, self.newest = connection, Store(), {}
        self.numbers = itertools.count()
        self.is_responding = asyncio.Event()
        self.is_responding.set()

    async def produce(self, count):
        for number in itertools.islice(self.numbers, count):
            await insert(self.connection, "acme", number, f"order-{number % ENTITIES}")
            self.newest[number % ENTITIES] = number

    async def respond(self, arrival):
        await self.is_responding.wait()
        if arrival.key not in self.store.keys:
            number = json.loads(arrival.body)["n"]
            self.store.keys.add(arrival.key)
            self.store.states[number % ENTITIES] = number
        return await accept(arrival)


async def press_main_button(customer, page, label):
    """Submits the form of the page's first primary button, which must have this label."""
    before, button = re.search(r'(?s)(.*?)class="(?:button )?primary"[^>]*>([^<]*)', page.text).groups()
    assert button.startswith(label), text(page)
    form = before.rpartition("<form")[2]
    path = html.unescape(re.search(r'action="([^"]*)"', form)[1]).removeprefix(customer.home)
    return await customer.submit(path, hidden_fields(httpx.Response(200, text=form)))


@pytest.mark.parametrize("is_already_restored", [False, True])
async def test_following_the_portal_under_live_traffic_leaves_no_entity_in_an_old_state(
    installation, connection, receiver, is_already_restored
):
    api_port, port, shop = free_port(), free_port(), Shop(connection)
    installation.environment["TOKEN"] = TOKEN
    web = {"port": api_port, "endpoints_token": {"env": "TOKEN"}}
    await enable(installation, web=web, portal={"url": ORIGIN + BASE, "port": port})
    name = await add(connection, "acme", receiver.url("/acme"))
    receiver.responder = shop.respond
    await installation.start()
    await shop.produce(ENTITIES)
    await until(connection, ALL_DONE)
    backup, backup_at = copy.deepcopy(shop.store), await value(connection, "SELECT now()")
    await shop.produce(ENTITIES)
    await until(connection, ALL_DONE)
    if is_already_restored:
        shop.store = copy.deepcopy(backup)

    async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", timeout=60, trust_env=False) as proxy:
        url = f"http://127.0.0.1:{api_port}/admin/api/v1/tenants/acme/portal/link"
        link = await proxy.post(url, json={}, headers={"Authorization": f"Bearer {TOKEN}"})
        customer = await open_session(proxy, link.json()["url"])
        preview = f"/endpoints/{name}/resend/delivered?{httpx.QueryParams(since=backup_at.isoformat())}"
        shop.is_responding.clear()
        await shop.produce(10)
        await receiver.wait_arrived(2 * ENTITIES + 1)
        page = await press_main_button(customer, await customer.get(preview), "Pause endpoint")
        assert "requests are still in progress" in text(page)
        await shop.produce(10)
        shop.is_responding.set()
        while "Check again" in text(page):
            page = await customer.get(preview)

        # Step 2 tells a customer who has already restored the backup to delete the newer keys.
        shop.store = Store(backup.keys, shop.store.states) if is_already_restored else backup
        await shop.produce(10)
        page = await press_main_button(customer, page, "Resend")
        await shop.produce(10)
        await press_main_button(customer, page, "Resume")
        await shop.produce(10)

    await until(connection, ALL_DONE)
    assert shop.store.states == shop.newest
    assert len(shop.store.keys) == next(shop.numbers)
