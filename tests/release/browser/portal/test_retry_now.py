"""A customer who has repaired the receiver waits for no backoff."""

import re

import pytest
from playwright.async_api import expect

from relay.operator.endpoints.portal_links import PortalSessions
from tests.release.browser.portal.customer import follow, insert, press, refuse, settled
from tests.support.endpoints.installation import SECTION
from tests.support.endpoints.rows import added
from tests.support.installation import UNTIL_DUE
from tests.support.ports import free_port
from tests.support.receiver import accept, status
from tests.support.table import until
from tests.support.web.chromium import enter, tab
from tests.support.web.portal import KEYS, policy

WAITING = "SELECT count(*) = %s FROM outbox.job WHERE status = 'pending' AND run_at > now() + interval '5 h'"


@pytest.fixture
async def page(chromium, installation, acme, receiver):
    """The overview of acme's endpoint. A failed event waits for six hours."""
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    installation.configure(
        {}, endpoints={**SECTION, "retry": {"base_s": 21_600, **UNTIL_DUE}}, portal={"url": url, "port": port}
    )
    await installation.start()
    await added(acme, receiver.url(), description="ERP")
    link = await PortalSessions(acme.database, policy(url=url), KEYS).create_link("acme")
    async with tab(chromium) as found:
        await enter(found, link.url)
        await follow(found, "ERP")
        yield found


async def test_retry_one_event_then_the_endpoint_and_resend_without_losing_the_record(page, receiver, connection):
    receiver.answer = refuse
    for key, entity in (("first", "order-1"), ("second", "order-1"), ("other", "order-2")):
        await insert(connection, key, entity, topic="invoice.sent" if key == "other" else "order.paid")
    await until(connection, WAITING, 2)
    receiver.answer = accept

    await page.reload()
    await follow(page, "invoice.sent")
    await expect(page.get_by_role("region", name="Latest response")).to_contain_text("422")
    await expect(page.locator("#schedule")).to_contain_text("attempts: 6 h (11 times)")
    await press(page, "Retry now")
    await settled(connection, other="done", first="pending")
    await page.reload()
    await press(page, "Resend")
    await settled(connection, other="done")
    await page.reload()
    await expect(page.get_by_role("table", name="Delivery history")).to_contain_text(
        re.compile(r"1 of 12\s+Succeeded.*2 of 12\s+Succeeded.*1 of 12\s+Failed", re.DOTALL)
    )

    await follow(page, "ERP")
    await follow(page, "Resend")
    await expect(page.locator("#waiting")).to_contain_text("2 events are still waiting")
    await press(page, "Retry now")
    await expect(page.get_by_role("status")).to_contain_text("are being retried")
    await settled(connection, first="done", second="done")
    assert [each.key for each in receiver.arrivals[2:]] == ["other", "other", "first", "second"]
    await follow(page, "Endpoints")
    await expect(page.get_by_role("table", name="Your endpoints")).to_contain_text("3 done")


async def test_a_new_url_ends_a_retry_after_of_years(page, receiver, connection):
    receiver.answer = status(503, Retry_After="99999999")
    for key in ("first", "second"):
        await insert(connection, key)
    await until(connection, WAITING, 1)
    receiver.answer = accept

    await follow(page, "Settings")
    await page.get_by_label("URL").fill(receiver.url("/repaired"))
    await press(page, "Save")

    await settled(connection, first="done", second="done")
    assert [(each.path, each.key) for each in receiver.arrivals[1:]] == [
        ("/repaired", "first"),
        ("/repaired", "second"),
    ]
