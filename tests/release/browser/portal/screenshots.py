"""`make screenshots` writes docs/images/portal.png."""

from tests.release.browser.screenshots import IMAGES
from tests.support.web.chromium import enter, tab


async def test_an_endpoint_whose_entities_wait(chromium, history):
    async with tab(chromium) as page:
        home = await enter(page, await history.link())
        await page.goto(f"{home}/endpoints/{history.endpoint}")
        await page.screenshot(path=IMAGES / "portal.png", full_page=True)
