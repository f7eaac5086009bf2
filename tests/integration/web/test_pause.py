"""Pausing an already paused destination through the API or the dashboard replaces the earlier pause."""

import httpx

from relay.web.ui.submission import FORM_TOKEN
from tests.support.queries import Connection, one
from tests.support.web.dashboard import TOKENS, ServedDashboard, form_token

PAUSE = "SELECT paused_why, paused_until FROM outbox.destination"


async def test_pause_through_the_api_replaces_an_existing_pause(
    dashboard: ServedDashboard, connection: Connection
) -> None:
    async with dashboard.api_client(TOKENS["admin"]) as program:
        responses = [
            await program.post("/admin/api/v1/destinations/billing/pause", json=body)
            for body in ({"for": "2h"}, {"why": "incident"}, {"why": "incident"})
        ]
    assert [each.json()["changed"] for each in responses] == [True, True, False]
    assert await one(connection, PAUSE) == ("incident", None)


async def test_pause_through_the_dashboard_replaces_an_existing_pause(
    admin: httpx.AsyncClient, connection: Connection
) -> None:
    path = "/admin/destinations/billing/pause"
    for fields in ({"why": "maintenance", "for": "2h"}, {"why": "incident", "for": ""}):
        await admin.post(path, data={FORM_TOKEN: form_token(await admin.get(path)), **fields})
        assert f'href="{path}"' in (await admin.get("/admin/destinations/billing")).text
    assert await one(connection, PAUSE) == ("incident", None)
