"""The portal in real processes: embedded in a replica, and standalone as `relay portal`."""

import json

import httpx

from tests.support.endpoints.installation import KEY, SECTION, enable
from tests.support.ports import free_port

TOKEN = "endpoints-token-0123456789"


async def test_portal_session_works_in_embedded_and_standalone_portals_until_revoked(installation):
    api, beside, alone = free_port(), free_port(), free_port()
    installation.environment["TOKEN"] = TOKEN
    await enable(
        installation,
        web={"port": api, "endpoints_token": {"env": "TOKEN"}},
        portal={"url": f"http://127.0.0.1:{beside}/hooks", "port": beside},
        log={"level": "debug"},
    )
    portal = await installation.spawn("portal", ["portal", "--port", str(alone)])
    replica = await installation.start()
    await portal.event("portal_started", port=alone)

    async with httpx.AsyncClient(timeout=60, trust_env=False) as client:

        async def call(verb, **body):
            url = f"http://127.0.0.1:{api}/admin/api/v1/tenants/a%2Fb/portal/{verb}"
            return (await client.post(url, json=body, headers={"Authorization": f"Bearer {TOKEN}"})).json()

        address, _, token = (await call("link", label="A/B Ltd", read_only=True))["url"].partition("#")
        await client.get(address)
        opened = await client.post(address, data={"token": token}, headers={"Origin": f"http://127.0.0.1:{beside}"})
        homes = [f"http://127.0.0.1:{port}{opened.json()['home']}" for port in (beside, alone)]
        for home in homes:
            page = (await client.get(home)).text
            assert ("A/B Ltd" in page, "Read-only" in page) == (True, True)
        for url in (f"{beside}/metrics", f"{beside}/admin/login", f"{alone}/metrics", f"{api}/hooks/open"):
            assert (await client.get(f"http://127.0.0.1:{url}")).status_code == 404
        assert await call("revoke") == {"revoked": 1}
        assert [(await client.get(home)).status_code for home in homes] == [403, 403]

    assert (await portal.stop(), await replica.stop()) == (0, 0)
    logs = json.dumps([portal.events, replica.events])
    assert [each for each in (token, opened.cookies["portal_session"]) if each in logs] == []


async def test_portal_command_exits_with_2_without_portal_url(installation):
    installation.configure({})
    done = await installation.command("portal")
    assert (done.code, "portal.url" in done.error) == (2, True)


async def test_portal_command_exits_with_2_without_a_port(installation):
    installation.environment["ENDPOINT_KEY"] = KEY
    installation.configure({}, endpoints=SECTION, portal={"url": "http://127.0.0.1/hooks"})
    done = await installation.command("portal")
    assert (done.code, "portal.port: is not set; set it, or pass --port" in done.error) == (2, True)
