"""Chromium with the dashboard. A test fails if the browser console shows an error or a warning."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest
from playwright.async_api import Browser, Page, async_playwright

from tests.release.browser.axe import axe
from tests.support.table import Connection
from tests.support.web.chromium import Open, launched, log_in
from tests.support.web.dashboard import TOKENS, ServedDashboard, site
from tests.support.web.seed import Seeded, record_traffic, seed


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
async def dashboard(database: str, seeded: Seeded, connection: Connection) -> AsyncIterator[ServedDashboard]:
    """The dashboard over the seeded outbox, with a week of traffic."""
    assert seeded
    await record_traffic(connection)
    async with site(database) as found:
        yield found


@pytest.fixture
def window(chromium: Browser, dashboard: ServedDashboard) -> Open:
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
