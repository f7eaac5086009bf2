"""Uses a counting proxy to check which dashboard and portal requests connect to a sleeping database."""

import dataclasses

import pytest

from relay.web.admin.templating import REFRESH_HEADER
from tests.support.cases import long_except
from tests.support.configuration import database_settings
from tests.support.databases import insert, run
from tests.support.endpoints.installation import enable
from tests.support.ports import free_port
from tests.support.proxies.counting import CountingProxy
from tests.support.waiting import eventually
from tests.support.web.dashboard import TOKENS, log_in
from tests.support.web.portal import BASE, ORIGIN, open_session
from tests.support.web.server import client, local_origin

pytestmark = pytest.mark.slow

# The visit interval is so long that only a wake request causes a visit during a test.
SLEEP = {"sleep_after_s": 1, "visit_s": 1_000_000}
EXPIRE_SESSIONS = "UPDATE outbox.portal_session SET expires_at = now() - interval '2 d'"


@pytest.mark.long
@pytest.mark.parametrize("name", long_except(["", "north"], "north"), ids=["single", "several"])
async def test_page_refreshes_do_not_connect_to_a_sleeping_database_but_writes_wake_it(
    installation, postgres, several, receiver, name
):
    dsn, web, beside, alone = several("north")["north"], free_port(), free_port(), free_port()
    within = f"/databases/{name}" if name else ""
    installation.environment["ADMIN"] = TOKENS["admin"]
    async with (
        CountingProxy(postgres.port) as proxy,
        client(local_origin(web), Origin=local_origin(web), Authorization=f"Bearer {TOKENS['admin']}") as admin,
        client(local_origin(beside)) as at_replica,
        client(local_origin(alone)) as at_portal,
    ):
        proxied = proxy.dsn(dsn)
        await enable(
            installation,
            destinations={"billing": {"url": receiver.url("/billing"), "topics": ["bill"]}},
            web={"port": web, "admin_token": {"env": "ADMIN"}},
            portal={"url": ORIGIN + BASE, "port": beside},
            **database_settings({name: proxied}, **SLEEP),
        )
        portal = await installation.spawn("portal", ["portal", "--port", str(alone)])
        replica = await installation.start()
        await portal.event("portal_started")
        await log_in(admin, TOKENS["admin"])

        async def sleeps():
            page = await admin.get(f"/admin{within}/attempts", headers={REFRESH_HEADER: "1"})
            return "is sleeping: last seen" in page.text and not proxy.open()

        async def enter(port):
            link = await admin.post(f"/admin/api/v1{within}/tenants/acme/portal/link", json={})
            return await open_session(port, link.json()["url"])

        await enter(at_replica)
        await run(dsn, EXPIRE_SESSIONS)
        customer = await enter(at_portal)
        assert (await admin.get(f"/admin{within}/")).status_code == 200
        await customer.read("/")
        await eventually(sleeps)

        before = len(proxy.links)
        for _ in range(20):
            for path in ("/admin/", f"/admin{within}/", "/metrics", "/livez", "/readyz"):
                assert (await admin.get(path, headers={REFRESH_HEADER: "1"})).status_code == 200
            for each in (at_replica, at_portal):
                assert (await each.get(f"{BASE}/open")).status_code == 200
            assert await sleeps()
        assert len(proxy.links) == before
        # The portal deleted the expired session while handling a request, so it needs no background timer.
        assert await run(dsn, "SELECT count(*) FROM outbox.portal_session") == [(1,)]

        async def delivered():
            return await run(dsn, "SELECT FROM outbox.job WHERE status <> 'done'") == []

        await insert(dsn, topic="bill")
        fields = {"url": receiver.url("/acme"), "topics": "*"}
        assert (await dataclasses.replace(customer, client=at_replica).post("/endpoints/new", fields)).is_redirect
        await eventually(delivered)
        await eventually(sleeps)

        pausing = f"/admin/api/v1{within}/destinations/billing"
        assert (await admin.post(f"{pausing}/pause", json={})).status_code == 200
        await insert(dsn, topic="bill")
        await eventually(sleeps)
        assert (await admin.post(f"{pausing}/resume", json={})).status_code == 200
        await eventually(delivered)
        assert (await portal.stop(), await replica.stop()) == (0, 0)
