"""A test delivery (ping) identifies the database named in the API route."""

from dataclasses import replace

from tests.support.receiver import Receiver
from tests.support.web.dashboard import TOKENS, ServedDashboard


async def test_ping_and_its_dry_run_include_the_relay_database_header(
    dashboard: ServedDashboard, receiver: Receiver
) -> None:
    dashboard.destinations["billing"] = replace(dashboard.destinations["billing"], url=receiver.url())
    route = "/admin/api/v1/databases/south/destinations/billing/ping"
    async with dashboard.api_client(TOKENS["admin"]) as program:
        shown = await program.post(route, json={"dry_run": True})
        await program.post(route, json={})
    assert shown.json()["headers"]["Relay-Database"] == "south"
    assert [each.headers["Relay-Database"] for each in receiver.arrivals] == ["south"]
