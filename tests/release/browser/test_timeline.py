"""The dashboard's pages during a delivery incident, in a browser."""

import pytest

from tests.release.browser.axe import find_violations
from tests.support.web.chromium import dashboard_window
from tests.support.web.dashboard import site
from tests.support.web.incident import record_incident


@pytest.mark.parametrize("phone", [False, True], ids=["light desktop", "dark phone"])
@pytest.mark.usefixtures("_replica_heartbeats")
async def test_incident_pages_are_accessible_and_have_no_horizontal_overflow(
    chromium, rules, database, connection, phone
):
    ids = await record_incident(connection, repaired=False, others=3)
    async with site(database) as served, dashboard_window(chromium, served.origin, phone=phone, dark=phone) as page:
        for path in ("/entity?key=order-42", f"/jobs/{ids['order.paid']}", "/", "/destinations/billing/send"):
            await page.goto(f"/admin{path}")
            await page.evaluate("document.querySelectorAll('details').forEach(each => each.open = true)")
            overhang = await page.evaluate("document.documentElement.scrollWidth - document.body.clientWidth")
            assert (path, await find_violations(page, rules), overhang) == (path, [], 0)
