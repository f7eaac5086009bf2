"""Fixtures for endpoint tests: a database with endpoints enabled, no replica, and the tenants acme and globex."""

import dataclasses
from collections.abc import AsyncIterator
from pathlib import Path

import psycopg
import pytest

from relay.database.connection.pool import Database
from relay.endpoints.scope import TenantScope
from relay.local.sandbox import Sandbox
from relay.operator.endpoints.catalog import sync_catalog
from tests.support.endpoints.installation import KEY, OTHER_KEY, SECTION
from tests.support.endpoints.policy import POLICY
from tests.support.installation import Installation
from tests.support.reset import Resetter


@pytest.fixture
async def database(with_indexes: str, resetter: Resetter) -> str:
    """An emptied database that has the endpoint indexes and the topic catalog."""
    await resetter.empty(with_indexes, keep_indexes=True)
    async with Database(with_indexes, name="test", pool_size=1) as connections:
        await sync_catalog(connections, POLICY, generation=0, actor="test")
    return with_indexes


@pytest.fixture
async def acme(database: str) -> AsyncIterator[TenantScope]:
    """The scope of tenant `acme` with the actor Ada, connected with the privileges of `outbox_relay`."""
    dsn = psycopg.conninfo.make_conninfo(database, options="-c role=outbox_relay")
    async with Database(dsn, name="test", pool_size=4) as connections:
        yield TenantScope(connections, POLICY, "acme", "Ada")


@pytest.fixture
def globex(acme: TenantScope) -> TenantScope:
    """The scope of a second tenant, `globex`."""
    return dataclasses.replace(acme, tenant="globex")


@pytest.fixture
async def installation(sandbox: Sandbox, tmp_path: Path, database: str) -> AsyncIterator[Installation]:
    """An installation whose configuration has the `endpoints` section and no destinations."""
    installation = Installation(sandbox, tmp_path, database)
    installation.environment |= {"ENDPOINT_KEY": KEY, "OTHER_KEY": OTHER_KEY}
    installation.configure({}, endpoints=SECTION)
    yield installation
    await installation.close()
