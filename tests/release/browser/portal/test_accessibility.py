"""Portal accessibility: axe-core checks in desktop light mode and phone dark mode, and keyboard navigation."""

import pytest
from playwright.async_api import expect

from tests.release.browser.axe import find_violations
from tests.support.endpoints.rows import URL
from tests.support.web.chromium import enter_portal, portal_window
from tests.support.web.portal import event

OVERFLOW = "document.documentElement.scrollWidth - document.documentElement.clientWidth"
# The markup does not depend on color scheme or width, so the second axe run needs only the style-dependent rules.
STYLE_VIOLATIONS = """axe.run({runOnly: ["color-contrast", "link-in-text-block", "scrollable-region-focusable"]})
    .then((found) => found.violations.map((each) => [each.id, each.nodes.map((node) => node.html)]))"""


async def show_as(page, scheme, width):
    await page.emulate_media(color_scheme=scheme)
    await page.set_viewport_size({"width": width, "height": 800})
    while not await page.evaluate(f"matchMedia('(width: {width}px) and (prefers-color-scheme: {scheme})').matches"):
        await page.evaluate("new Promise(requestAnimationFrame)")


@pytest.mark.timeout(300)
async def test_portal_pages_have_no_axe_violations_or_horizontal_overflow(chromium, history, rules):
    paths = [each.path for each in history.site.portal.pages if each.method == "GET" and ".json" not in each.path]
    paths = [
        each.replace("/events/{event}", event(history.blocking)).format(endpoint=history.endpoint) for each in paths
    ]
    async with portal_window(chromium) as page:
        empty = await enter_portal(page, await history.link("globex"))
        home = await enter_portal(page, await history.link())
        for url in (f"{empty}/", *(home + path for path in paths), f"{home}/missing"):
            await page.goto(url)
            await show_as(page, "light", 1280)
            await page.evaluate("for (const each of document.querySelectorAll('details')) each.open = true")
            assert await find_violations(page, rules) == [], url
            await show_as(page, "dark", 375)
            assert await page.evaluate(STYLE_VIOLATIONS) == [], url
            assert await page.evaluate(OVERFLOW) == 0, url


async def test_customer_can_enter_the_portal_and_add_an_endpoint_by_keyboard(chromium, history):
    async def tab_to(target):
        await expect(target).to_be_visible()
        await page.wait_for_load_state()
        for _ in range(20):
            await page.keyboard.press("Tab")
            if await target.evaluate("each => each === document.activeElement"):
                assert await target.evaluate("each => getComputedStyle(each).outlineStyle") == "solid"
                return
        pytest.fail(f"Tab does not reach {target}")

    async with portal_window(chromium) as page:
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
