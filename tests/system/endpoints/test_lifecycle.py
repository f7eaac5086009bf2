"""An endpoint's lifecycle through the API and CLI, with signatures verified by the Standard Webhooks library."""

import asyncio
import json
from itertools import count

import httpx
from standardwebhooks import Webhook

from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import insert, wait_for_status
from tests.support.ports import free_port
from tests.support.queries import rows, until
from tests.support.waiting import WAIT_TIMEOUT_S

TOKEN = "the-token-of-the-application"
NOTHING_WAITS = "SELECT NOT EXISTS (SELECT FROM outbox.job WHERE status IN ('pending', 'blocked', 'running'))"


def verified(secret, arrival):
    return Webhook(secret).verify(arrival.body, dict(arrival.headers))["n"]


async def started(installation):
    """Starts a replica, and returns an API client for the tenant `a/cme`."""
    port = free_port()
    installation.environment["TOKEN"] = TOKEN
    await enable(installation, web={"port": port, "endpoints_token": {"env": "TOKEN"}})
    replica = await installation.start()
    await replica.event("web_started")

    async def succeeds(response):
        assert response.status_code == 200, await response.aread()

    return httpx.AsyncClient(
        base_url=f"http://127.0.0.1:{port}/admin/api/v1/tenants/a%2Fcme/",
        headers={"Authorization": f"Bearer {TOKEN}"},
        event_hooks={"response": [succeeds]},
        timeout=WAIT_TIMEOUT_S,
        trust_env=False,
    )


async def command(installation, *arguments):
    done = await installation.command("endpoint", *arguments, "--json")
    assert done.code == 0, done.error
    return json.loads(done.output)


async def test_endpoint_lifecycle_from_first_delivery_to_tenant_erasure(installation, connection, receiver):
    async with await started(installation) as api:
        fields = {"url": receiver.url("/old"), "filter": {"path": "$.n", "gte": 1}}
        new = (await api.post("endpoints", json=fields)).json()
        name, old_secret = new["endpoint"]["name"], new["secret"]
        other = await command(installation, "add", "globex", receiver.url("/globex"))

        await wait_for_status(connection, await insert(connection, "a/cme", 0), "discarded", "filtered")
        first = await insert(connection, "a/cme", 1)
        await wait_for_status(connection, first, "done")
        await wait_for_status(connection, await insert(connection, "globex", 2), "done")
        ours, theirs = receiver.arrivals
        assert (ours.path, verified(old_secret, ours)) == ("/old", 1)
        assert (theirs.path, verified(other["secret"], theirs)) == ("/globex", 2)

        # Jobs are inserted and sent before, during and after the rotation.
        rotation, numbers = asyncio.create_task(api.post(f"endpoints/{name}/rotate")), count(100)
        while not rotation.done():
            await insert(connection, "a/cme", next(numbers), "order-1")
        new_secret, last = rotation.result().json()["secret"], next(numbers)
        await insert(connection, "a/cme", last, "order-1")
        await until(connection, NOTHING_WAITS)
        assert [verified(old_secret, each) for each in receiver.arrivals[2:]] == [*range(100, last + 1)]
        assert verified(new_secret, receiver.arrivals[-1]) == last

        await command(installation, "pause", name)
        kept = await insert(connection, "a/cme", 3)
        await api.patch(f"endpoints/{name}", json={"url": receiver.url("/new")})
        await api.post(f"endpoints/{name}/resume")
        await wait_for_status(connection, kept, "done")
        await api.post(f"jobs/{first}/resend")
        await wait_for_status(connection, first, "done")
        assert [(each.path, verified(new_secret, each)) for each in receiver.arrivals[-2:]] == [
            ("/new", 3),
            ("/new", 1),
        ]
        assert receiver.arrivals[-1].key == ours.key

        await api.post(f"endpoints/{name}/pause")
        unsent = await insert(connection, "a/cme", 4)
        await api.delete(f"endpoints/{name}")
        await wait_for_status(connection, unsent, "discarded", "endpoint deleted")
    assert (await command(installation, "erase-tenant", "a/cme", "--yes"))["deleted"] == last - 100 + 5
    assert await rows(connection, "SELECT tenant FROM outbox.job") == [("globex",)]
    assert verified(new_secret, receiver.arrivals[-1]) == 1
