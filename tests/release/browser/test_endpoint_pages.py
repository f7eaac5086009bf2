"""The dashboard's pages for customer endpoints."""

from collections.abc import AsyncIterator

import pytest
from playwright.async_api import Browser, expect

from tests.release.browser.axe import find_violations, in_each_window
from tests.support.endpoints.fixtures import acme, database
from tests.support.endpoints.outage import seed_outage
from tests.support.endpoints.policy import POLICY
from tests.support.endpoints.rows import BLOCKING, create_endpoint, job
from tests.support.ports import free_port
from tests.support.queries import Connection
from tests.support.web.chromium import OpenWindow, log_in
from tests.support.web.dashboard import TOKENS, ServedDashboard, site
from tests.support.web.portal import site as portal_site

__all__ = ["acme", "database"]


@pytest.fixture
async def dashboard(database: str) -> AsyncIterator[ServedDashboard]:
    """A running dashboard with customer endpoints enabled."""
    async with site(database, endpoints=POLICY) as found:
        yield found


@pytest.fixture
async def name(acme, connection: Connection) -> str:
    """The name of an endpoint that has a dead letter and a job blocked by that dead letter."""
    name = await create_endpoint(acme, description="Our warehouse", on_dead="block")
    await job(connection, "acme", BLOCKING, entity_key="order-1")
    await job(connection, "acme", {"status": "'blocked'"}, entity_key="order-1")
    return name


async def test_destination_filter_accepts_an_endpoint_name(window: OpenWindow, name: str) -> None:
    async with window() as page:
        await page.goto("/admin/jobs")
        await page.get_by_label("Destination").fill(name)
        await page.keyboard.press("Enter")
        await page.wait_for_url(f"**destination={name}*")
        await expect(page.get_by_role("status")).to_have_text("2 shown.")


async def test_endpoint_backlog_count_links_to_its_waiting_jobs(window: OpenWindow, name: str) -> None:
    async with window() as page:
        await page.goto(f"/admin/endpoints/{name}")
        await page.locator(".stats div", has_text="Backlog").get_by_role("link").click()
        await expect(page.get_by_role("status")).to_have_text("1 shown.")


async def test_admin_navigates_from_the_overview_to_a_failing_customers_read_only_portal(
    chromium: Browser, database: str, acme, connection: Connection
) -> None:
    names, port = await seed_outage(acme, connection), free_port()
    url = f"http://127.0.0.1:{port}"
    async with (
        portal_site(acme, port=port, url=url),
        site(database, endpoints=POLICY, portal_url=url) as found,
        await chromium.new_context(base_url=found.origin) as context,
    ):
        page = await context.new_page()
        await log_in(page, TOKENS["admin"])
        for link in ("1 failing", names["acme"], "View portal"):
            await page.get_by_role("link", name=link).click()
        await page.get_by_role("button", name="Create a read-only link").click()
        async with context.expect_page() as opened:
            await page.get_by_role("link", name="Open the portal").click()
        portal = await opened.value
        await portal.get_by_role("heading", name="Endpoints", exact=True).wait_for()
        await expect(portal.get_by_role("main")).to_contain_text("127.0.0.1:9")
        await expect(portal.get_by_role("link", name="Add")).to_have_count(0)


@in_each_window
async def test_endpoint_pages_are_accessible_and_have_no_horizontal_overflow(
    window: OpenWindow, rules: str, name: str, *, phone: bool, dark: bool
) -> None:
    async with window(phone=phone, dark=dark) as page:
        for path in ("/", "/endpoints", *(f"/endpoints/{name}{each}" for each in ("", "/disable", "/portal"))):
            await page.goto(f"/admin{path}")
            assert (path, await find_violations(page, rules)) == (path, [])
            overhang = await page.evaluate(
                "document.documentElement.scrollWidth - document.documentElement.clientWidth"
            )
            assert (path, overhang) == (path, 0)
