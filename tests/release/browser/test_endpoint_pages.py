"""`make browser`: the operator's pages for endpoints."""

from collections.abc import AsyncIterator

import pytest
from playwright.async_api import expect

from tests.conftest import Connection
from tests.integration.tenants.conftest import BLOCKING, acme, added, database, job
from tests.integration.tenants.policy import POLICY
from tests.integration.web.site import Site, site
from tests.release.browser.axe import violations
from tests.release.browser.conftest import Open

__all__ = ["acme", "database"]


@pytest.fixture
async def dashboard(database: str) -> AsyncIterator[Site]:
    """The dashboard with endpoints."""
    async with site(database, endpoints=POLICY) as found:
        yield found


@pytest.fixture
async def name(acme, connection: Connection) -> str:
    """An endpoint with a dead letter, and a job behind it."""
    name = await added(acme, description="Our warehouse", on_dead="block")
    await job(connection, "acme", BLOCKING, entity_key="order-1")
    await job(connection, "acme", {"status": "'blocked'"}, entity_key="order-1")
    return name


async def test_the_name_of_an_endpoint_is_typed_as_a_destination(window: Open, name: str) -> None:
    async with window() as page:
        await page.goto("/admin/jobs")
        await page.get_by_label("Destination").fill(name)
        await page.keyboard.press("Enter")
        await page.wait_for_url(f"**destination={name}*")
        await expect(page.get_by_role("status")).to_have_text("2 shown.")


async def test_the_waiting_count_of_a_blocked_endpoint_leads_to_its_jobs(window: Open, name: str) -> None:
    async with window() as page:
        await page.goto(f"/admin/endpoints/{name}")
        await page.locator("[data-label=Waiting] a").click()
        await expect(page.get_by_role("status")).to_have_text("1 shown.")


@pytest.mark.parametrize(("phone", "dark"), [(False, False), (True, True)], ids=["desk and light", "phone and dark"])
async def test_every_page_is_accessible_and_fits_its_window(
    window: Open, rules: str, name: str, *, phone: bool, dark: bool
) -> None:
    async with window(phone=phone, dark=dark) as page:
        for path in ("/endpoints", f"/endpoints/{name}", f"/endpoints/{name}/disable"):
            await page.goto(f"/admin{path}")
            assert (path, await violations(page, rules)) == (path, [])
            overhang = await page.evaluate(
                "document.documentElement.scrollWidth - document.documentElement.clientWidth"
            )
            assert (path, overhang) == (path, 0)
