"""Fixtures for the customer portal, served either by a real replica or in the test process with a sample history."""

from collections.abc import AsyncIterator

import pytest
from playwright.async_api import expect

from relay.endpoints.scope import TenantScope
from tests.support.endpoints.fixtures import acme, database, installation  # noqa: F401 - fixtures
from tests.support.queries import Connection
from tests.support.web.portal_history import History, portal_with_history

# Give `expect` assertions the same timeout as Playwright's actions.
expect.set_options(timeout=30_000)


@pytest.fixture
async def history(acme: TenantScope, connection: Connection) -> AsyncIterator[History]:  # noqa: F811
    """A portal with a sample delivery history. No replica runs, so nothing is sent to the endpoints."""
    async with portal_with_history(acme, connection) as found:
        yield found
