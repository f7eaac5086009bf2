"""The dashboard's overview of multiple databases."""

from collections.abc import AsyncIterator

import pytest
from playwright.async_api import Page, expect
from psycopg.conninfo import make_conninfo

from tests.release.browser.axe import find_violations, in_each_window
from tests.support.web.chromium import OpenWindow
from tests.support.web.dashboard import TOKENS, ServedDashboard, multidb_site
from tests.support.web.seed import Seeded


@pytest.fixture
async def dashboard(database: str, seeded: Seeded) -> AsyncIterator[ServedDashboard]:
    """Serves a seeded database, a missing database with a maximum-length name, and an invalid `listed` row."""
    assert seeded
    listed = {"dsn": database, "query": "SELECT 'Not a name' AS name, 'gone' AS dbname"}
    async with multidb_site(
        {"north": database, "w" * 63: make_conninfo(database, dbname="gone")}, listed=listed
    ) as found:
        yield found


@in_each_window
@pytest.mark.timeout(300)
async def test_admin_pauses_a_destination_in_all_databases_on_accessible_pages(
    window: OpenWindow, rules: str, *, phone: bool, dark: bool
) -> None:
    async def check(page: Page, heading: str) -> None:
        await page.get_by_role("heading", name=heading, exact=True).wait_for()
        await page.wait_for_load_state()  # the heading can appear before the stylesheets load
        overhang = await page.evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth")
        assert (heading, await find_violations(page, rules), overhang) == (heading, [], 0)

    async with window(role=None, phone=phone, dark=dark) as page:
        page.set_default_timeout(120_000)
        await page.goto("/admin/")
        await page.get_by_label("Token").fill(TOKENS["admin"])
        await page.get_by_role("button", name="Log in").click()
        await check(page, "All databases")
        await page.get_by_role("rowheader").get_by_role("link", name="north").click()
        await check(page, "Overview")
        await page.get_by_role("link", name="All databases").click()
        await page.get_by_role("link", name="Pause billing").click()
        await check(page, "Pause billing in all databases?")
        await page.get_by_label("Reason").fill("their maintenance")
        await page.get_by_role("button", name="Pause billing").click()
        await check(page, "Some databases were not updated")
        await expect(page.get_by_role("status")).to_have_text("billing is paused in 1 of 2 databases.")


async def test_refresh_keeps_the_typing_in_the_search_field(window: OpenWindow) -> None:
    async with window(role=None) as page:
        await page.clock.install()
        await page.goto("/admin/?search=n")
        await page.get_by_label("Token").fill(TOKENS["admin"])
        await page.get_by_role("button", name="Log in").click()
        await page.get_by_label("Refresh every 10 s").check()
        await page.get_by_label("Name contains").fill("nth")
        await page.keyboard.press("ArrowLeft")
        await page.keyboard.press("ArrowLeft")
        await page.clock.fast_forward(10_000)
        await expect(page.locator("#refreshed")).to_contain_text("updated", timeout=30_000)
        await page.keyboard.type("or")
        await expect(page.get_by_label("Name contains")).to_have_value("north")
