"""`make browser`: every page of the portal by axe, light on a desktop and dark on a phone, and the keyboard."""

import pytest
from playwright.async_api import expect

from tests.integration.portal.site import event
from tests.integration.tenants.conftest import URL
from tests.release.browser.axe import violations
from tests.release.browser.portal.conftest import enter, tab

OVERFLOW = "document.documentElement.scrollWidth - document.documentElement.clientWidth"


@pytest.mark.parametrize("phone", [False, True], ids=["light desktop", "dark phone"])
async def test_no_page_has_a_finding_of_axe_or_is_wider_than_the_window(chromium, history, rules, phone):
    paths = [each.path for each in history.site.portal.pages if each.method == "GET"]
    paths = [
        each.replace("/events/{event}", event(history.blocking)).format(endpoint=history.endpoint) for each in paths
    ]
    async with tab(chromium, phone=phone, dark=phone) as page:
        empty = await enter(page, await history.link("globex"))
        home = await enter(page, await history.link())
        for url in (f"{empty}/", *(home + path for path in paths), f"{home}/missing"):
            await page.goto(url)
            await page.evaluate("for (const each of document.querySelectorAll('details')) each.open = true")
            assert await violations(page, rules) == [], url
            assert await page.evaluate(OVERFLOW) == 0, url


async def test_the_keyboard_alone_opens_a_link_and_adds_an_endpoint(chromium, history):
    async def tab_to(target):
        await expect(target).to_be_visible()
        await page.wait_for_load_state()
        for _ in range(20):
            await page.keyboard.press("Tab")
            if await target.evaluate("each => each === document.activeElement"):
                assert await target.evaluate("each => getComputedStyle(each).outlineStyle") == "solid"
                return
        pytest.fail(f"Tab does not reach {target}")

    async with tab(chromium) as page:
        await page.goto(await history.link("globex"))
        await expect(page.get_by_role("button", name="Continue")).to_be_focused()
        await page.keyboard.press("Enter")
        await tab_to(page.get_by_role("link", name="Add an endpoint"))
        await page.keyboard.press("Enter")
        await tab_to(page.get_by_label("URL"))
        await page.keyboard.type(URL)
        await page.keyboard.press("Enter")
        await tab_to(page.get_by_text("Show the secret"))
        await page.keyboard.press("Enter")
        await expect(page.locator("#secret")).to_be_visible()
