"""Portal pages use the browser's time zone and the theme that the application chose."""

from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.async_api import expect

from tests.release.browser.portal.customer import click_button
from tests.support.endpoints.rows import job
from tests.support.web.chromium import enter_portal, portal_window
from tests.support.web.portal import event

BACKGROUND_COLOR = "getComputedStyle(document.body).backgroundColor"
BACKGROUND_COLORS = {"light": "rgb(246, 247, 249)", "dark": "rgb(20, 23, 26)"}
BERLIN = {"timezone_id": "Europe/Berlin", "locale": "en-GB"}


async def search(page):
    await click_button(page, "Search")
    query = parse_qs(urlsplit(page.url).query)
    return query["since"][0], query["until"][0]


async def test_timestamps_use_the_utc_offset_in_effect_at_that_instant(chromium, history, connection):
    async with portal_window(chromium, **BERLIN) as page:
        home = await enter_portal(page, await history.link())
        for created, shown in {"00:30Z": "02:30:00 CEST", "01:30Z": "02:30:00 CET"}.items():
            job_id = await job(connection, "acme", {"created_at": f"'2025-10-26 {created}'"})
            await page.goto(home + event(job_id))
            await expect(page.get_by_text(f"2025-10-26 {shown}")).to_be_visible()
        await page.goto(f"{home}/events?until=2025-10-27")
        await expect(page.get_by_title("2025-10-26 02:30:00 CET")).to_be_visible()
        await expect(page.get_by_text("Times are in Europe/Berlin.")).to_be_visible()


async def test_time_filters_take_local_time_and_widen_the_range_at_a_daylight_saving_change(chromium, history):
    async with portal_window(chromium, **BERLIN) as page:
        home = await enter_portal(page, await history.link())
        await page.goto(f"{home}/events")
        since, until = page.get_by_label("From (Europe/Berlin)"), page.get_by_label("To (Europe/Berlin)")
        for typed, sent in {
            "2025-01-15T00:30": ("2025-01-14T23:30", "2025-01-14T23:30"),
            "2025-07-15T12:00": ("2025-07-15T10:00", "2025-07-15T10:00"),
            "2025-03-30T02:30": ("2025-03-30T00:30", "2025-03-30T01:30"),
            "2025-10-26T02:30": ("2025-10-26T00:30", "2025-10-26T01:30"),
        }.items():
            await since.fill(typed)
            await until.fill(typed)
            assert await search(page) == sent
        await expect(since).to_have_value("2025-10-26T02:30")

        await page.goto(f"{home}/events?since=2025-10-26T01:10&until=2025-10-26T01:20:30")
        assert await search(page) == ("2025-10-26T01:10", "2025-10-26T01:20:30")


async def test_without_javascript_times_are_in_utc_and_labeled_as_utc(chromium, history):
    async with portal_window(chromium) as first, portal_window(chromium, java_script_enabled=False, **BERLIN) as page:
        home = await enter_portal(first, await history.link())
        await page.context.add_cookies(await first.context.cookies())
        await page.goto(f"{home}/events")
        await expect(page.get_by_text("Times are in UTC.")).to_be_visible()
        await page.get_by_label("From (UTC)").fill("2025-07-15T12:00")
        await page.get_by_label("To (UTC)").fill("2025-07-15T13:00")
        assert await search(page) == ("2025-07-15T12:00", "2025-07-15T13:00")


@pytest.mark.parametrize(
    ("theme", "preferred", "shown"), [("dark", "light", "dark"), ("light", "dark", "light"), ("auto", "dark", "dark")]
)
async def test_theme_of_a_portal_link_also_applies_to_the_entry_error_and_session_ended_pages(
    chromium, history, theme, preferred, shown
):
    sessions = history.site.sessions
    link = await sessions.create_link("acme", theme=theme, hide_header=True)

    async def check():
        await page.wait_for_load_state()
        assert (await page.evaluate(BACKGROUND_COLOR), await page.locator(".brand").count()) == (
            BACKGROUND_COLORS[shown],
            0,
        )

    async with portal_window(chromium, color_scheme=preferred) as page:
        await page.goto(link.url)
        await check()
        home = await enter_portal(page, link.url)
        await page.get_by_role("link", name="Events", exact=True).click()
        await page.get_by_role("heading", name="Events").wait_for()
        await check()
        await page.goto(f"{home}/missing")
        await check()
        await sessions.revoke("acme", actor="test")
        await page.goto(f"{home}/")
        await check()
