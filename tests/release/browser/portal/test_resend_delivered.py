"""A customer who has lost data previews and resends a time range of delivered events."""

import contextlib

import pytest
from playwright.async_api import expect

from tests.release.browser.axe import find_violations
from tests.release.browser.portal.customer import click_button, click_link
from tests.support.endpoints.rows import DONE, job
from tests.support.queries import rows
from tests.support.web.chromium import enter_portal, portal_window

RESENT = "SELECT entity_key FROM outbox.job WHERE redrive ORDER BY id"
OLD = {**DONE, "created_at": "'2020-02-03 04:05Z'", "finished_at": "'2020-02-03 04:06Z'"}


@contextlib.asynccontextmanager
async def range_form(chromium, history, *, scripts=True, zone="UTC"):
    """Opens the form in a second window, because only a window with JavaScript can redeem a portal link."""
    async with portal_window(chromium) as entrance:
        home = await enter_portal(entrance, await history.link())
        session = await entrance.context.storage_state()
    async with portal_window(chromium, storage_state=session, java_script_enabled=scripts, timezone_id=zone) as page:
        await page.goto(f"{home}/")
        for link in ("Warehouse system", "Resend", "Choose a time range"):
            await click_link(page, link)
        yield page


async def test_customer_previews_and_confirms_a_resend_of_one_topic(chromium, history, connection, rules):
    await job(connection, "acme", DONE, topic="order.shipped", entity_key="order-1062")
    async with range_form(chromium, history) as page:
        await page.get_by_label("Topic").select_option("order.paid")
        await click_button(page, "Preview resend")
        await expect(page.get_by_text("later events outside this topic")).to_be_visible()
        assert await find_violations(page, rules) == []
        await click_button(page, "Pause endpoint")
        await expect(page.locator("[aria-current=step]").first).to_contain_text("Restore your backup")
        await click_button(page, "Resend 2 events")
        await expect(page.get_by_role("status")).to_contain_text("2 events will be sent again")
        assert await find_violations(page, rules) == []
        await click_button(page, "Resume")
        await expect(page.get_by_role("status")).to_contain_text("active again")
    assert await rows(connection, RESENT) == [("order-1062",)] * 2


@pytest.mark.parametrize("scripts", [True, False], ids=["with JavaScript", "without JavaScript"])
@pytest.mark.parametrize("submit", ["main button", "Enter"])
async def test_edited_range_is_previewed_and_then_resent(chromium, history, connection, scripts, submit):
    await job(connection, "acme", OLD, entity_key="order-7")
    async with range_form(chromium, history, scripts=scripts) as page:
        await page.get_by_label("From").fill("2020-01-01T00:00")
        await page.get_by_label("Until").fill("2020-03-01T00:00")
        async with page.expect_event("load"):
            await (
                page.keyboard.press("Enter")
                if submit == "Enter"
                else page.locator("form.stacked button.primary").click()
            )
        assert await rows(connection, RESENT) == []
        await click_button(page, "Resend 1 event without pausing")
        await expect(page.get_by_role("status")).to_contain_text("2020-01-01 00:00")
    assert await rows(connection, RESENT) == [("order-7",)]


async def test_changing_a_previewed_range_keeps_the_other_fields_in_local_time(chromium, history, connection):
    await job(connection, "acme", OLD, entity_key="order-7")
    async with range_form(chromium, history, zone="Asia/Tokyo") as page:
        await page.get_by_label("From").fill("2020-02-03T13:00")
        await page.get_by_label("Topic").select_option("order.paid")
        await click_button(page, "Preview resend")
        await click_link(page, "Change range")
        await page.get_by_label("Until").fill("2020-02-03T13:10")
        await click_button(page, "Preview resend")
        await click_button(page, "Resend 1 event without pausing")
        for shown in ("2020-02-03 13:00:00", "2020-02-03 13:10:59", "order.paid"):
            await expect(page.get_by_role("status")).to_contain_text(shown)
    assert await rows(connection, RESENT) == [("order-7",)]


async def test_going_back_from_the_preview_keeps_the_range_in_local_time(chromium, history):
    typed = {"From": "2020-02-03T13:00", "Until": "2020-02-03T13:10"}
    async with range_form(chromium, history, zone="Asia/Tokyo") as page:
        for label, time in typed.items():
            await page.get_by_label(label).fill(time)
        await page.get_by_label("Topic").select_option("order.paid")
        await click_button(page, "Preview resend")
        await expect(page.get_by_role("heading", name="Preview")).to_be_visible()
        await page.go_back()
        for label, shown in {**typed, "Topic": "order.paid"}.items():
            await expect(page.get_by_label(label)).to_have_value(shown)
