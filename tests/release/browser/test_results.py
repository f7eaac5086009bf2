"""Results and failed forms after Reload, Back, a database outage or the end of the session."""

from collections.abc import AsyncIterator

import pytest
from playwright.async_api import Browser, expect
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tests.release.browser.axe import find_violations
from tests.support.proxies.dropping import DroppingProxy
from tests.support.queries import Connection, column
from tests.support.web.chromium import OpenWindow, log_in
from tests.support.web.dashboard import TOKENS, ServedDashboard, site
from tests.support.web.seed import Seeded

PINGS = "SELECT detail ->> 'why' FROM outbox.operation WHERE verb = 'ping' ORDER BY id"
PAUSE = "SELECT paused_why FROM outbox.destination WHERE name = 'billing'"


@pytest.fixture
async def proxy(database: str) -> AsyncIterator[DroppingProxy]:
    async with DroppingProxy(int(str(conninfo_to_dict(database)["port"]))) as found:
        yield found


@pytest.fixture
async def dashboard(database: str, seeded: Seeded, proxy: DroppingProxy) -> AsyncIterator[ServedDashboard]:
    assert seeded
    async with site(make_conninfo(database, port=proxy.port)) as found:
        yield found


async def test_reload_and_back_show_a_result_whose_form_still_works(window: OpenWindow, connection: Connection) -> None:
    async with window() as page:
        await page.goto("/admin/destinations/billing/ping")
        await page.get_by_label("Reason").fill("first")
        await page.get_by_role("button", name="Send test").click()
        await page.wait_for_url("**/result")
        await page.reload()
        await expect(page.get_by_role("status")).to_contain_text("Not delivered")
        await page.goto("/admin/jobs")
        await page.go_back()
        await page.get_by_label("Reason").fill("second")
        async with page.expect_response("**/ping"):
            await page.get_by_role("button", name="Send again").click()
    assert await column(connection, PINGS) == ["first", "second"]


async def test_reload_without_javascript_repeats_nothing(
    chromium: Browser, dashboard: ServedDashboard, connection: Connection
) -> None:
    async with await chromium.new_context(base_url=dashboard.origin, java_script_enabled=False) as context:
        await log_in(page := await context.new_page(), TOKENS["admin"])
        await page.goto("/admin/destinations/billing/ping")
        await page.get_by_role("button", name="Send test").click()
        await expect(page.get_by_role("status")).to_contain_text("Not delivered")
        await page.reload()
        await expect(page.get_by_role("heading", name="Already submitted")).to_be_visible()
    assert len(await column(connection, PINGS)) == 1


async def test_input_survives_an_outage_and_a_new_login(
    window: OpenWindow, connection: Connection, proxy: DroppingProxy, rules: str
) -> None:
    async with window(expected="the server responded with a status of") as page:
        await page.goto("/admin/destinations/billing/pause")
        await page.get_by_label("Reason").fill("their maintenance")
        proxy.lose = "commit"
        await page.get_by_role("button", name="Pause billing").click()
        await expect(page.locator("#outcome")).to_contain_text("Nothing was saved")
        await page.wait_for_load_state()
        assert await find_violations(page, rules) == []
        await page.context.clear_cookies()
        await page.get_by_role("button", name="Submit again").click()
        await page.get_by_label("Token").fill(TOKENS["admin"])
        await page.get_by_role("button", name="Log in").click()
        await expect(page.get_by_role("heading", name="You are logged in again")).to_be_visible()
        assert await column(connection, PAUSE) == [None]
        await page.get_by_role("button", name="Submit again").click()
        await page.wait_for_url("**/destinations/billing")
    assert await column(connection, PAUSE) == ["their maintenance"]


async def test_failed_refresh_hides_every_ok_until_the_database_is_back(
    window: OpenWindow, proxy: DroppingProxy, connection: Connection
) -> None:
    await connection.execute("DELETE FROM outbox.job; UPDATE outbox.replica SET state = '{}'")
    async with window(expected="status of 503") as page:
        await page.clock.install()
        await page.reload()
        await page.get_by_label("Refresh every 10 s").check()
        await expect(page.locator("#live .good").first).to_be_visible()
        proxy.lose = "commit"
        await page.clock.fast_forward(10_000)
        await expect(page.get_by_role("alert")).to_contain_text("unknown. Database unavailable.")
        await expect(page.locator("#live .good")).to_have_count(0)
        await page.clock.fast_forward(10_000)
        await expect(page.locator("#live .good").first).to_be_visible()
        await expect(page.get_by_role("alert")).to_have_count(0)
