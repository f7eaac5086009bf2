"""A customer who has lost data previews and resends a time range of delivered events."""

from playwright.async_api import expect

from tests.release.browser.portal.customer import click_button, click_link
from tests.support.endpoints.rows import DONE, job
from tests.support.queries import rows
from tests.support.web.chromium import enter_portal, portal_window


async def test_customer_previews_and_confirms_a_resend_of_one_topic(chromium, history, connection):
    await job(connection, "acme", DONE, topic="order.shipped")
    async with portal_window(chromium) as page:
        await enter_portal(page, await history.link())
        for link in ("Warehouse system", "Resend", "Choose a time range"):
            await click_link(page, link)
        await expect(page.get_by_role("button", name="Resend 2 events")).to_be_visible()
        await page.get_by_label("Topic").select_option("order.paid")
        await click_button(page, "Update preview")
        await expect(page.get_by_text("omits newer events")).to_be_visible()
        await click_button(page, "Resend 1 event")
        await expect(page.get_by_role("status")).to_contain_text("1 event will be sent again")
    assert await rows(connection, "SELECT entity_key FROM outbox.job WHERE redrive") == [("order-1062",)]
