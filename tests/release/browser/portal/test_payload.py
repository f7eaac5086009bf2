"""An event's payload in the portal."""

from tests.support.web.chromium import enter_portal, portal_window


async def test_payload_is_shown_indented_and_copied_exactly(chromium, history, connection):
    payload = '{"a":1.10,\r\n"a":"\'<b>"}'
    await connection.execute("UPDATE outbox.job SET payload = %s::json", (payload,))
    async with portal_window(chromium, permissions=["clipboard-read", "clipboard-write"]) as page:
        home = await enter_portal(page, await history.link())
        await page.goto(f"{home}/events")
        await page.get_by_role("link", name="order.paid").last.click()
        assert await page.get_by_label("Payload content").text_content() == '{\n  "a": 1.10,\n  "a": "\'<b>"\n}'
        await page.get_by_role("button", name="Copy").click()
        await page.get_by_role("button", name="Copied").wait_for()
        assert await page.evaluate("navigator.clipboard.readText()") == payload
