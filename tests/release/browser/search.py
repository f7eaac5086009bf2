"""Searches for jobs, and measures how far the result sticks out of the window."""

from playwright.async_api import Page

# The number of pixels by which the page or its table is wider than its frame.
OVERFLOW_PX = """Math.max(...[document.documentElement, ...document.querySelectorAll(".table")]
                          .map((each) => each.scrollWidth - each.clientWidth))"""


async def search_jobs(page: Page, text: str) -> None:
    await page.get_by_role("search", name="Jobs").get_by_role("textbox").fill(text)
    await page.keyboard.press("Enter")
