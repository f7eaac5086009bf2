"""Fixtures for the tests of the documentation's examples."""

from collections.abc import AsyncIterator

import psycopg
import pytest

import outbox_receiver as outbox
from tests.support.endpoints import tenants
from tests.support.installation import SECRET
from tests.support.postgres import Postgres
from tests.support.queries import RESET_SQL
from tests.support.receiver import Receiver
from tests.system.docs.inbox import Inbox


@pytest.fixture(scope="session")
def _two_databases(postgres: Postgres, template: str) -> dict[str, str]:
    return {name: postgres.create_database(f"{name}_of_pages", template=template) for name in ("north", "south")}


@pytest.fixture
def dsns(_two_databases: dict[str, str]) -> dict[str, str]:
    """The DSNs of two empty, migrated databases, north and south. Emptying them is much faster than recreating them."""
    for dsn in _two_databases.values():
        with psycopg.connect(dsn, autocommit=True) as connection:
            connection.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
            connection.execute(RESET_SQL)
    return _two_databases


@pytest.fixture
async def inbox(database: str, receiver: Receiver) -> AsyncIterator[Inbox]:
    """An inbox that handles the requests to `receiver`.

    It accepts the default destination and endpoint test secrets.
    """
    async with await psycopg.AsyncConnection.connect(database, autocommit=True) as connection:
        await connection.execute("SET search_path = pg_temp")
        await connection.execute(outbox.SCHEMA.encode())
        inbox = Inbox(connection, [SECRET, tenants.SECRET])
        receiver.responder = inbox.respond
        yield inbox
