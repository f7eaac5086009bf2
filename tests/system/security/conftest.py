"""Fixtures for a producer's database login, and a receiver that records the raw bytes of each request."""

from collections.abc import AsyncIterator

import psycopg
import pytest

from tests.support.queries import Connection
from tests.support.raw_requests import RawRecorder
from tests.support.sink import listening

LOGIN = "security_producer"


@pytest.fixture
async def wire() -> AsyncIterator[RawRecorder]:
    """A receiver that records raw requests and returns 204."""
    found = RawRecorder()
    async with listening(found.take) as port:
        found.url = f"http://127.0.0.1:{port}/hook?of=the-operator"
        yield found


@pytest.fixture(scope="session")
def _login(migrated: str) -> None:
    with psycopg.connect(migrated, autocommit=True) as connection:
        connection.execute(f"CREATE ROLE {LOGIN} LOGIN IN ROLE outbox_producer".encode())
        connection.execute(f"GRANT CREATE ON DATABASE relay TO {LOGIN}".encode())


@pytest.fixture
async def producer(database: str, _login: None) -> AsyncIterator[Connection]:
    """A producer's connection in autocommit mode. Like many applications' logins, it is allowed to create schemas."""
    async with await psycopg.AsyncConnection.connect(database, user=LOGIN, autocommit=True) as connection:
        yield connection
