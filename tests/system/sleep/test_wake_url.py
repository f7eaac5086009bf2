"""Commands and `relay portal` wake a database through `web.wake_url`. These tests have no periodic visits."""

import re

import pytest

from tests.support.configuration import SINGLE
from tests.support.ports import free_port
from tests.support.waiting import eventually
from tests.support.web.portal import BASE, ORIGIN, open_session
from tests.support.web.server import client, local_origin

API_TOKEN = "endpoints-token-0123456789"


async def test_dead_redrive_command_wakes_the_database(sleepers, single):
    await sleepers.configure(single)
    job = await sleepers.insert(SINGLE, failures=1, max_attempts=1)
    replica = await sleepers.start()
    await replica.event("job_dead")
    await sleepers.asleep()
    sleepers.installation.environment["RELAY_WEB_WAKE_URL"] = sleepers.address()
    await sleepers.command(SINGLE, "dead", "redrive", "--all", "--yes")
    await job.delivered()


@pytest.mark.long
async def test_resend_in_the_portal_wakes_the_database(sleepers, several):
    sleepers.installation.environment["RELAY_WEB_ENDPOINTS_TOKEN"] = API_TOKEN
    await sleepers.configure(several("north"), portal={"url": ORIGIN + BASE})
    await sleepers.command("north", "endpoint", "add", "acme", sleepers.receiver.url())
    job = await sleepers.insert("north", tenant="acme")
    await sleepers.start()
    await job.delivered()
    sleepers.installation.environment["RELAY_WEB_WAKE_URL"] = sleepers.address()
    port = free_port()
    portal = await sleepers.installation.spawn("portal", ["portal", "--port", str(port)])
    await portal.event("portal_started")
    async with (
        client(sleepers.address(), Authorization=f"Bearer {API_TOKEN}") as api,
        client(local_origin(port)) as browser,
    ):
        link = await api.post("/admin/api/v1/databases/north/tenants/acme/portal/link", json={})
        customer = await open_session(browser, link.json()["url"])
        await sleepers.asleep()
        [event] = set(re.findall(r'(/events/[\w-]+)"', (await customer.get("/events")).text))
        assert (await customer.post(f"{event}/resend")).is_redirect
    await eventually(lambda: len(job.accepted) == 2, "the job is sent again")
    assert (await portal.stop(), portal.logged("wake_failed")) == (0, [])
