"""Helpers that search for jobs in the dashboard and measure horizontal overflow."""

from playwright.async_api import Page

# The largest horizontal overflow of the page or any of its tables, in pixels.
OVERFLOW_PX = """Math.max(...[document.documentElement, ...document.querySelectorAll(".table")]
                          .map((each) => each.scrollWidth - each.clientWidth))"""


async def search_jobs(page: Page, text: str) -> None:
    await page.get_by_role("search", name="Jobs").get_by_role("textbox").fill(text)
    await page.keyboard.press("Enter")
