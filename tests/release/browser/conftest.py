"""Chromium with the dashboard. A test fails if the browser console shows an error or a warning."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest
from playwright.async_api import Browser, BrowserType, Page, async_playwright

from tests.release.browser.axe import axe
from tests.support import outside
from tests.support.table import Connection
from tests.support.web.dashboard import TOKENS, Site, site
from tests.support.web.seed import Seeded, record_traffic, seed

# In CI, Chromium runs as root and without a GPU. It must connect only to the dashboard.
FLAGS = [
    "--no-sandbox",
    "--disable-gpu",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
]

Open = Callable[..., contextlib.AbstractAsyncContextManager[Page]]


@contextlib.asynccontextmanager
async def launched(kind: BrowserType, **options: Any) -> AsyncIterator[Browser]:
    """Runs the machine's Chromium, with these further options of Playwright."""
    path = os.environ.get("CHROMIUM") or outside.program("chromium")
    async with await kind.launch(executable_path=path, args=FLAGS, **options) as browser:
        yield browser


@pytest.fixture(scope="session")
async def chromium() -> AsyncIterator[Browser]:
    """One browser for all tests; each test opens its own windows."""
    async with async_playwright() as playwright, launched(playwright.chromium) as browser:
        yield browser


@pytest.fixture(scope="session")
async def rules() -> str:
    """The axe-core script."""
    return await asyncio.to_thread(axe)


@pytest.fixture
async def seeded(connection: Connection, _beats: None) -> Seeded:
    """An outbox with many problems."""
    return await seed(connection)


@pytest.fixture
async def dashboard(database: str, seeded: Seeded, connection: Connection) -> AsyncIterator[Site]:
    """The dashboard over the seeded outbox, with a week of traffic."""
    assert seeded
    await record_traffic(connection)
    async with site(database) as found:
        yield found


@pytest.fixture
def window(chromium: Browser, dashboard: Site) -> Open:
    """Opens a window, logged in with the token of `role` unless that is None.

    A console message that contains `expected` does not fail the test.
    """

    @contextlib.asynccontextmanager
    async def opened(
        *, role: str | None = "admin", phone: bool = False, dark: bool = False, expected: str = "\0"
    ) -> AsyncIterator[Page]:
        context = await chromium.new_context(
            base_url=dashboard.origin,
            viewport={"width": 375, "height": 700} if phone else {"width": 1280, "height": 800},
            is_mobile=phone,
            has_touch=phone,
            color_scheme="dark" if dark else "light",
            reduced_motion="reduce",
        )
        page = await context.new_page()
        faults: list[str] = []
        page.on("console", lambda said: faults.append(said.text) if said.type in {"error", "warning"} else None)
        page.on("pageerror", lambda error: faults.append(str(error)))
        if role is not None:
            await log_in(page, TOKENS["admin" if role == "admin" else "viewer"])
        yield page
        await context.close()
        assert [fault for fault in faults if expected not in fault] == []

    return opened


async def log_in(page: Page, token: str, name: str = "Ada") -> None:
    """Logs in through the form."""
    await page.goto("/admin/")
    await page.get_by_label("Token").fill(token)
    await page.get_by_label("Your name").fill(name)
    await page.get_by_role("button", name="Log in").click()
    await page.get_by_role("heading", name="Overview").wait_for()
