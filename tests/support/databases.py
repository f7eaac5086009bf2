"""Helpers for multi-database tests, including a fake database server that never responds."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from psycopg import AsyncConnection
from psycopg.conninfo import conninfo_to_dict

from tests.support.postgres import Postgres
from tests.support.receiver import Arrival

#: The password in the DSN of every `SilentServer`.
PASSWORD = "hunter2-of-the-database"


@contextlib.asynccontextmanager
async def temporary_database(postgres: Postgres, template: str, name: str) -> AsyncIterator[str]:
    """Yields the DSN of a new database, and then drops it so that autovacuum cannot disturb later measurements."""
    yield await asyncio.to_thread(postgres.create_database, name, template=template)
    await run(postgres.dsn(), f'DROP DATABASE "{name}" WITH (FORCE)')


def dbname(dsn: str) -> str:
    """Returns the database name in a DSN."""
    return str(conninfo_to_dict(dsn)["dbname"])


@contextlib.asynccontextmanager
async def connected(dsn: str) -> AsyncIterator[AsyncConnection]:
    """Yields a connection in autocommit mode."""
    async with await AsyncConnection.connect(dsn, autocommit=True) as connection:
        yield connection


async def run(dsn: str, statement: str, *parameters: object) -> list[tuple]:
    """Runs a statement on a new connection, and returns its rows."""
    async with connected(dsn) as connection:
        cursor = await connection.execute(statement, parameters or None)
        return [] if cursor.description is None else await cursor.fetchall()


async def insert(dsn: str, jobs: int = 1, *, entities: int = 0, topic: str = "order.paid") -> None:
    """Inserts jobs whose payload is the database name. Idempotency keys continue the sequence key-1, key-2, ..."""
    await run(
        dsn,
        """INSERT INTO outbox.job (topic, entity_key, idempotency_key, payload)
           SELECT %s, 'order-' || n %% nullif(%s, 0), 'key-' || n + (SELECT count(*) FROM outbox.job),
                  to_jsonb(current_database())
             FROM generate_series(1, %s) n""",
        topic,
        entities,
        jobs,
    )


def database_headers(arrivals: list[Arrival]) -> list[str]:
    """Returns the `Relay-Database` header of each request."""
    return [each.headers["Relay-Database"] for each in arrivals]


@dataclass
class SilentServer:
    """A server that accepts connections but never responds."""

    dsn: str = ""
    asked: asyncio.Event = field(default_factory=asyncio.Event)
    connections: list[asyncio.StreamWriter] = field(default_factory=list)

    def hang_up(self) -> None:
        """Closes all connections accepted so far."""
        for each in self.connections:
            each.close()


@contextlib.asynccontextmanager
async def silent_server() -> AsyncIterator[SilentServer]:
    """Runs a `SilentServer` for the duration of the block."""
    silent = SilentServer()

    def accept(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        silent.connections.append(writer)
        silent.asked.set()

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    silent.dsn = f"postgresql://relay:{PASSWORD}@127.0.0.1:{server.sockets[0].getsockname()[1]}/shop"
    try:
        yield silent
    finally:
        server.close()
        silent.hang_up()
