"""Fixtures that open the dashboard in Chromium. A test fails if the browser console shows an error or a warning."""

import asyncio
from collections.abc import AsyncIterator
from functools import partial

import pytest
from playwright.async_api import Browser, async_playwright

from tests.release.browser.axe import load_axe
from tests.support.queries import Connection
from tests.support.web.chromium import OpenWindow, dashboard_window, launch_chromium
from tests.support.web.dashboard import ServedDashboard, site
from tests.support.web.seed import Seeded, record_traffic, seed


@pytest.fixture(scope="session")
async def chromium() -> AsyncIterator[Browser]:
    """One browser for all tests; each test opens its own windows."""
    async with async_playwright() as playwright, launch_chromium(playwright.chromium) as browser:
        yield browser


@pytest.fixture(scope="session")
async def rules() -> str:
    """The axe-core script."""
    return await asyncio.to_thread(load_axe)


@pytest.fixture
async def seeded(connection: Connection, _replica_heartbeats: None) -> Seeded:
    """Seeds the outbox with dead letters, a failing destination and other delivery problems."""
    return await seed(connection)


@pytest.fixture
async def dashboard(database: str, seeded: Seeded, connection: Connection) -> AsyncIterator[ServedDashboard]:
    """A running dashboard for the seeded outbox, with a week of traffic history."""
    assert seeded
    await record_traffic(connection)
    async with site(database) as found:
        yield found


@pytest.fixture
def window(chromium: Browser, dashboard: ServedDashboard) -> OpenWindow:
    """A function that opens the dashboard in a browser window; see `dashboard_window`."""
    return partial(dashboard_window, chromium, dashboard.origin)
