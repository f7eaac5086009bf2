"""Fixtures for a dashboard server, a seeded outbox, and a browser for each role."""

from collections.abc import AsyncIterator

import httpx
import pytest

from tests.support.queries import Connection
from tests.support.web.dashboard import TOKENS, ServedDashboard, log_in, site
from tests.support.web.seed import Seeded, seed


@pytest.fixture
async def seeded(connection: Connection, _replica_heartbeats: None) -> Seeded:
    """An outbox seeded with jobs and destinations in many failure states."""
    return await seed(connection)


@pytest.fixture
async def dashboard(database: str) -> AsyncIterator[ServedDashboard]:
    """The dashboard and the API on a real socket."""
    async with site(database) as found:
        yield found


@pytest.fixture
async def anonymous(dashboard: ServedDashboard) -> AsyncIterator[httpx.AsyncClient]:
    """A browser that has not logged in."""
    async with dashboard.browser() as browser:
        yield browser


@pytest.fixture
async def viewer(dashboard: ServedDashboard) -> AsyncIterator[httpx.AsyncClient]:
    """A browser that has logged in with the viewer token."""
    async with dashboard.browser() as browser:
        assert (await log_in(browser, TOKENS["viewer"])).status_code == 303
        yield browser


@pytest.fixture
async def admin(dashboard: ServedDashboard) -> AsyncIterator[httpx.AsyncClient]:
    """A browser that has logged in as Ada with the admin token."""
    async with dashboard.browser() as browser:
        assert (await log_in(browser, TOKENS["admin"], name="Ada")).status_code == 303
        yield browser
