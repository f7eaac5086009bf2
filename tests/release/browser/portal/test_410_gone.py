"""A customer whose endpoint has answered 410 enables it, and misses nothing."""

from playwright.async_api import expect

from relay.operator.endpoints.portal_links import PortalSessions
from tests.release.browser.portal.customer import follow, insert, press, settled
from tests.support.endpoints.installation import enable
from tests.support.endpoints.rows import added
from tests.support.ports import free_port
from tests.support.receiver import accept, status
from tests.support.table import until
from tests.support.web.chromium import enter, tab
from tests.support.web.portal import KEYS, policy


async def test_the_next_order_is_kept_until_the_customer_enables_the_endpoint(
    chromium, installation, acme, receiver, connection
):
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    await enable(installation, {"collect_disabled_s": 3_600}, portal={"url": url, "port": port})
    await installation.start()
    await added(acme, receiver.url(), description="ERP")
    receiver.answer = status(410)
    await insert(connection, "first")
    await until(connection, "SELECT state = 'disabled' FROM outbox.endpoint")
    await insert(connection, "next")

    async with tab(chromium) as page:
        await enter(page, (await PortalSessions(acme.database, policy(url=url), KEYS).create_link("acme")).url)
        await follow(page, "ERP")
        await expect(page.locator("#why")).to_contain_text("because it returned 410")
        await expect(page.locator("#why")).to_contain_text("Enable it by then to avoid missing events")
        await expect(page.get_by_text("2 events", exact=True)).to_be_visible()

        receiver.answer = accept
        await press(page, "Enable")
        await settled(connection, first="done", next="done")
        await page.reload()
        await expect(page.locator("#why")).to_contain_text("No events are waiting")
        await expect(page.get_by_text("were not kept")).to_have_count(0)
    assert [(each.key, each.status) for each in receiver.arrivals] == [("first", 410), ("first", 204), ("next", 204)]
