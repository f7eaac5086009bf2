"""Fixtures that serve the customer portal from a database with endpoints enabled and no running replica."""

from collections.abc import AsyncIterator

import psycopg
import pytest

from relay.database.connection.pool import Database
from relay.endpoints.scope import TenantScope
from tests.support.endpoints.fixtures import database, globex  # noqa: F401 - fixtures
from tests.support.endpoints.policy import POLICY
from tests.support.fake_dns import names  # noqa: F401 - a fixture
from tests.support.web.portal import Customer, ServedPortal, site


@pytest.fixture(scope="module")
async def _scope(with_indexes: str) -> AsyncIterator[TenantScope]:
    dsn = psycopg.conninfo.make_conninfo(with_indexes, options="-c role=outbox_relay")
    async with Database(dsn, name="test") as connections:
        yield TenantScope(connections, POLICY, "acme", "Ada")


@pytest.fixture(scope="module")
async def _site(_scope: TenantScope) -> AsyncIterator[ServedPortal]:
    """One portal server per test file, because compiling its templates takes longer than running a test."""
    async with site(_scope) as found:
        yield found


@pytest.fixture
def acme(database: str, _scope: TenantScope) -> TenantScope:  # noqa: ARG001, F811 - it empties the tables
    """The scope of the tenant acme, connected with the privileges of `outbox_relay`."""
    return _scope


@pytest.fixture
def portal(acme: TenantScope, _site: ServedPortal) -> ServedPortal:  # noqa: ARG001 - it empties the tables
    """The portal at https://app.example/webhooks."""
    return _site


@pytest.fixture
async def customer(portal: ServedPortal) -> Customer:
    """A portal session with full access for the user Ada of the tenant acme."""
    return await portal.enter("acme", by="Ada")
