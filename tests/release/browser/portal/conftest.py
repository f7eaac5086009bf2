"""The portal in a real replica, and in the tests' own loop with a history to look at."""

from collections.abc import AsyncIterator

import pytest
from playwright.async_api import expect

from relay.endpoints.scope import TenantScope
from tests.support.endpoints.fixtures import acme, database, installation  # noqa: F401 - fixtures
from tests.support.queries import Connection
from tests.support.web.portal_history import History, portal_with_history

# A condition is awaited for as long as an action is.
expect.set_options(timeout=30_000)


@pytest.fixture
async def history(acme: TenantScope, connection: Connection) -> AsyncIterator[History]:  # noqa: F811
    """No replica runs, so nothing is sent to the endpoints."""
    async with portal_with_history(acme, connection) as found:
        yield found
