"""Fixtures for two databases that have the same job ids, destinations and entities."""

import re
from collections.abc import AsyncIterator

import pytest

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.operator.endpoints.catalog import sync_catalog
from tests.support.databases import connected
from tests.support.endpoints.policy import POLICY
from tests.support.heartbeats import keep_replicas_alive
from tests.support.postgres import Postgres
from tests.support.queries import RESET_SQL
from tests.support.web.dashboard import ServedDashboard, multidb_site
from tests.support.web.seed import seed


@pytest.fixture(scope="session")
async def pair(postgres: Postgres, template: str) -> dict[str, str]:
    """The DSNs of two databases, migrated with the endpoint indexes and shared by the whole test session."""
    dsns = {name: postgres.create_database(f"dashboard_{name}", template=template) for name in ("north", "south")}
    for dsn in dsns.values():
        await migrate(dsn, endpoints=True)
    return dsns


@pytest.fixture
async def seeded_dsns(pair: dict[str, str]) -> AsyncIterator[dict[str, str]]:
    """The DSNs of `north` and `south`, seeded identically except for marker strings such as `only-in-north`."""
    for name, dsn in pair.items():
        async with connected(dsn) as connection, Database(dsn, name="test", pool_size=1) as pool:
            await connection.execute(re.sub(rb"DROP INDEX.*", b"", RESET_SQL))
            await seed(connection)
            await sync_catalog(pool, POLICY, generation=0, actor=f"only-in-{name}")
            for statement in (
                "UPDATE outbox.attempt SET detail = %s",
                "UPDATE outbox.replay SET actor = %s",
                "UPDATE outbox.destination SET paused_why = %s WHERE paused_at IS NOT NULL",
            ):
                await connection.execute(statement.encode(), (f"only-in-{name}",))
    async with keep_replicas_alive(*pair.values()):
        yield pair


@pytest.fixture
async def dashboard(seeded_dsns: dict[str, str]) -> AsyncIterator[ServedDashboard]:
    """A dashboard and API server for the `north` and `south` databases."""
    async with multidb_site(seeded_dsns) as found:
        yield found
