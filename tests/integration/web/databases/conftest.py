"""Two databases with the same ids, destinations and entities."""

from collections.abc import AsyncIterator, Callable

import pytest

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.operator.endpoints.catalogue import sync_catalogue
from tests.integration.tenants.policy import POLICY
from tests.integration.web.databases.site import connected, site_of
from tests.integration.web.seed import seed
from tests.integration.web.site import Site


@pytest.fixture
async def twins(several: Callable[..., dict[str, str]]) -> dict[str, str]:
    """The DSNs of north and south. Their rows differ only in texts such as `only-in-north`."""
    dsns = several("north", "south")
    for name, dsn in dsns.items():
        await migrate(dsn, endpoints=True)
        async with connected(dsn) as connection, Database(dsn, name="test", pool_size=1) as pool:
            await seed(connection)
            await sync_catalogue(pool, POLICY, generation=0, actor=f"only-in-{name}")
            for statement in (
                "UPDATE outbox.attempt SET detail = %s",
                "UPDATE outbox.replay SET actor = %s",
                "UPDATE outbox.destination SET paused_why = %s WHERE paused_at IS NOT NULL",
            ):
                await connection.execute(statement.encode(), (f"only-in-{name}",))
    return dsns


@pytest.fixture
async def dashboard(twins: dict[str, str]) -> AsyncIterator[Site]:
    """The dashboard and the API of both."""
    async with site_of(twins) as found:
        yield found
