"""Helpers that insert and read rows."""

import contextlib
from collections.abc import AsyncIterator

from psycopg import AsyncConnection, sql

from tests.support.queries import Connection, value


@contextlib.asynccontextmanager
async def connected(dsn: str) -> AsyncIterator[Connection]:
    """Yields a connection in autocommit mode."""
    async with await AsyncConnection.connect(dsn, autocommit=True) as connection:
        yield connection


async def insert(connection: Connection, **columns: object) -> int:
    """Inserts a job, by default for `shop`, and returns its id. A column value of None is written as NULL."""
    columns = {"destination": "shop", "topic": "order.paid"} | columns
    if not columns.keys() & {"payload", "body"}:
        columns["payload"] = "{}"
    statement = sql.SQL("INSERT INTO outbox.job ({}) VALUES ({}) RETURNING id").format(
        sql.SQL(", ").join(map(sql.Identifier, columns)), sql.SQL(", ").join(sql.Placeholder() * len(columns))
    )
    return int(await value(connection, statement, *columns.values()))


async def subscribe(connection: Connection, name: str, *topics: str) -> None:
    """Registers a destination."""
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES (%s, %s)", [name, list(topics)])
