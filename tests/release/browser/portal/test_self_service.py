"""Self-service tasks of a customer, in a portal served by a real replica."""

import asyncio
import json
import re
import subprocess
from datetime import UTC, datetime, timedelta

import pytest
from playwright.async_api import expect
from standardwebhooks import Webhook

from relay.operator.endpoints.portal_links import PortalSessions
from tests.release.browser.portal.customer import click_button, click_link, insert, refuse, wait_for_statuses
from tests.support.endpoints.installation import SECTION
from tests.support.endpoints.rows import create_endpoint
from tests.support.installation import SECRET
from tests.support.ports import free_port
from tests.support.receiver import accept
from tests.support.web.chromium import enter_portal, portal_window
from tests.support.web.portal import KEYS, policy


@pytest.fixture
async def page(chromium, installation, acme):
    """The home page of acme's portal. An event becomes a dead letter after two failed attempts."""
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    retry = {**SECTION["retry"], "max_attempts": 2}
    installation.configure({}, endpoints={**SECTION, "retry": retry}, portal={"url": url, "port": port})
    await installation.start()
    link = await PortalSessions(acme.database, policy(url=url), KEYS).create_link("acme")
    async with portal_window(chromium) as found:
        await enter_portal(found, link.url)
        yield found


async def verified_by_node(snippet, secrets, arrival):
    headers = json.dumps({name.lower(): value for name, value in arrival.headers.items()})
    verifications = f"{json.dumps(secrets)}.map((each) => verified(each, {headers}, Buffer.from({list(arrival.body)})))"
    script = f"{snippet}\nconsole.log(JSON.stringify({verifications}))"
    node = await asyncio.create_subprocess_exec("node", "--input-type=module", "-e", script, stdout=subprocess.PIPE)
    return json.loads((await node.communicate())[0])


async def test_customer_adds_tests_pauses_and_deletes_an_endpoint_and_verifies_its_events(page, receiver, connection):
    await click_link(page, "Browse the topics")
    await expect(page.get_by_role("group", name="Example of order.paid")).to_contain_text('"order_id": 42')
    await click_link(page, "Endpoints")
    await click_link(page, "Add an endpoint")
    await page.get_by_label("URL").fill(receiver.url())
    await page.get_by_label("All topics").uncheck()
    await page.get_by_label("order.paid").check()
    await page.get_by_label("Filter").fill('{"path": "$.total", "gte": 100}')
    await click_button(page, "Add endpoint")

    await expect(page.locator("#secret")).to_be_hidden()
    await page.get_by_text("Show the secret").click()
    first = await page.locator("#secret").inner_text()
    await expect(page.get_by_role("group", name="Python")).to_contain_text("def verified")
    snippet = await page.get_by_label("Node.js").text_content()
    await page.get_by_text("Rotate…").click()
    await click_button(page, "Rotate secret")
    second = await page.locator("#secret").text_content()
    assert first != second

    receiver.responder = refuse
    await click_link(page, "Test")
    await click_button(page, "Send test event")
    await expect(page.get_by_role("status")).to_contain_text("The test event failed: 422")
    await expect(page.get_by_role("group", name="Response body")).to_have_text("<b>unknown customer</b>")
    receiver.responder = accept

    await click_button(page, "Pause")
    await insert(connection, "small", total=5)
    await insert(connection, "other", topic="invoice.sent")
    await insert(connection, "large")
    await page.reload()
    await expect(page.locator("#why")).to_contain_text("Events are queued until it is resumed")
    assert len(receiver.arrivals) == 1
    await click_button(page, "Resume")
    await wait_for_statuses(connection, small="discarded", other="discarded", large="done")
    assert receiver.arrivals[-1].key == "large"
    for secret in (first, second):
        assert Webhook(secret).verify(receiver.arrivals[-1].body, dict(receiver.arrivals[-1].headers)) == {"total": 100}

    assert await verified_by_node(snippet, [first, second, SECRET], receiver.arrivals[-1]) == [True, True, False]

    await connection.execute("UPDATE outbox.endpoint SET state = 'disabled', state_by = 'relay'")
    await click_link(page, "Overview")
    await click_button(page, "Enable")
    await expect(page.get_by_role("heading", level=1)).to_contain_text("Active")
    await click_link(page, "Settings")
    await click_link(page, "Delete…")
    await click_button(page, "Delete endpoint")
    await expect(page.get_by_role("heading", name="Get your first webhook")).to_be_visible()


async def test_customer_finds_a_blocked_event_skips_its_blocker_and_resends_the_event(page, acme, receiver, connection):
    await create_endpoint(acme, receiver.url(), description="ERP", on_dead="block")
    receiver.responder = refuse
    await insert(connection, "paid")
    await insert(connection, "shipped", topic="order.shipped")
    await wait_for_statuses(connection, paid="dead", shipped="blocked")
    receiver.responder = accept

    await page.reload()
    await click_link(page, "ERP")
    waits = page.get_by_role("table", name="Blocked entities")
    await expect(waits).to_contain_text(re.compile(r"order-1\s+order.paid.*1\s+Resend required", re.DOTALL))
    await click_link(page, "Events")
    await page.get_by_label("Topic").select_option("order.shipped")
    await page.get_by_label("Entity").fill("order-1")
    await page.get_by_label("Key").fill("shipped")
    await page.get_by_label("From").fill("2020-01-01T00:00")
    await click_button(page, "Search")
    await expect(page.get_by_role("rowheader")).to_have_text(["order.shipped"])
    await click_link(page, "order.shipped")
    await click_link(page, "an earlier event for order-1")
    await expect(page.get_by_role("group", name="Payload content")).to_contain_text('"total": 100')
    await expect(page.get_by_role("group", name="Response")).to_have_text(["<b>unknown customer</b>"])

    await click_link(page, "Skip…")
    await click_button(page, "Skip event")
    await wait_for_statuses(connection, paid="discarded", shipped="done")
    await click_link(page, "Events")
    await click_link(page, "order.shipped")
    await click_button(page, "Resend")
    assert [each.key for each in await receiver.wait_for(4)] == ["paid", "paid", "shipped", "shipped"]


async def test_events_that_failed_since_a_given_time_are_resent_in_order(page, acme, receiver, connection):
    await create_endpoint(acme, receiver.url(), description="ERP")
    receiver.responder = refuse
    for key in ("old", "a", "b", "c"):
        await insert(connection, key)
    await wait_for_statuses(connection, old="dead", a="dead", b="dead", c="dead")
    await connection.execute("UPDATE outbox.job SET finished_at = now() - interval '2 d' WHERE idempotency_key = 'old'")
    receiver.responder = accept
    receiver.arrivals.clear()

    await page.reload()
    await click_link(page, "ERP")
    await click_link(page, "Resend")
    await page.get_by_label("Failed since").fill(f"{datetime.now(UTC) - timedelta(days=1):%Y-%m-%dT%H:%M}")
    await click_button(page, "Resend failed events")
    await expect(page.get_by_role("status")).to_contain_text("3 events will be sent again")
    await wait_for_statuses(connection, old="dead", a="done", b="done", c="done")
    assert [each.key for each in receiver.arrivals] == ["a", "b", "c"]
