"""A customer re-enables an endpoint that was disabled by a 410 response, and misses no events."""

from playwright.async_api import expect

from relay.operator.endpoints.portal_links import PortalSessions
from tests.release.browser.portal.customer import click_button, click_link, insert, wait_for_statuses
from tests.support.endpoints.installation import enable
from tests.support.endpoints.rows import create_endpoint
from tests.support.ports import free_port
from tests.support.queries import until
from tests.support.receiver import accept, status
from tests.support.web.chromium import enter_portal, portal_window
from tests.support.web.portal import KEYS, policy


async def test_events_after_a_410_are_kept_and_delivered_when_the_endpoint_is_enabled(
    chromium, installation, acme, receiver, connection
):
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    await enable(installation, {"collect_disabled_s": 3_600}, portal={"url": url, "port": port})
    await installation.start()
    await create_endpoint(acme, receiver.url(), description="ERP")
    receiver.responder = status(410)
    await insert(connection, "first")
    await until(connection, "SELECT state = 'disabled' FROM outbox.endpoint")
    await insert(connection, "next")

    async with portal_window(chromium) as page:
        await enter_portal(page, (await PortalSessions(acme.database, policy(url=url), KEYS).create_link("acme")).url)
        await click_link(page, "ERP")
        await expect(page.locator("#why")).to_contain_text("because it returned 410")
        await expect(page.locator("#why")).to_contain_text("Enable it by then to avoid missing events")
        await expect(page.get_by_text("2 events", exact=True)).to_be_visible()

        receiver.responder = accept
        await click_button(page, "Enable")
        await wait_for_statuses(connection, first="done", next="done")
        await page.reload()
        await expect(page.locator("#why")).to_contain_text("No events are waiting")
        await expect(page.get_by_text("were not kept")).to_have_count(0)
    assert [(each.key, each.status) for each in receiver.arrivals] == [("first", 410), ("first", 204), ("next", 204)]
