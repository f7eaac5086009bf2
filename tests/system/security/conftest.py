"""A producer's login, a replica, and a receiver that records the raw bytes of each request."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import psycopg
import pytest

from tests.stress.fuzz.rows import Request, recording, sequence
from tests.support.sink import listening
from tests.support.table import Connection
from tests.support.waiting import PATIENCE_S

LOGIN = "security_producer"


@dataclass
class Wire:
    """The URL of the receiver, and the requests that arrived."""

    url: str = ""
    requests: list[Request] = field(default_factory=list)

    async def wait_for(self, *jobs: int) -> list[Request]:
        """Waits for the requests of these jobs, and returns them in this order."""
        async with asyncio.timeout(PATIENCE_S):
            while not {*jobs} <= {sequence(each) for each in self.requests}:
                await asyncio.sleep(0.01)
        return [next(each for each in self.requests if sequence(each) == job) for job in jobs]


@pytest.fixture
async def wire() -> AsyncIterator[Wire]:
    """A receiver that answers every request with 204."""
    found = Wire()
    async with listening(recording(found.requests)) as port:
        found.url = f"http://127.0.0.1:{port}/hook?of=the-operator"
        yield found


@pytest.fixture(scope="session")
def _login(migrated: str) -> None:
    with psycopg.connect(migrated, autocommit=True) as connection:
        connection.execute(f"CREATE ROLE {LOGIN} LOGIN IN ROLE outbox_producer".encode())
        connection.execute(f"GRANT CREATE ON DATABASE relay TO {LOGIN}".encode())


@pytest.fixture
async def producer(database: str, _login: None) -> AsyncIterator[Connection]:
    """An application's connection in autocommit mode, which may create schemas, as many applications may."""
    async with await psycopg.AsyncConnection.connect(database, user=LOGIN, autocommit=True) as connection:
        yield connection
