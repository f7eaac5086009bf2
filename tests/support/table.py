"""Queries of the tests."""

from pathlib import Path
from typing import Any, LiteralString

import psycopg
from psycopg.rows import TupleRow

from tests.support.waiting import eventually

#: Empties a migrated database.
EMPTY = Path(__file__).with_name("empty.sql").read_bytes()

Connection = psycopg.AsyncConnection[TupleRow]


async def rows(connection: Connection, query: LiteralString, *parameters: object) -> list[tuple[Any, ...]]:
    """The rows of a query."""
    cursor = await connection.execute(query, parameters or None)
    return await cursor.fetchall()


async def value(connection: Connection, query: LiteralString, *parameters: object) -> Any:
    """The one value of a query."""
    [[found]] = await rows(connection, query, *parameters)
    return found


async def until(connection: Connection, query: LiteralString, *parameters: object) -> None:
    """Repeats the query until its one value is true."""
    await eventually(lambda: value(connection, query, *parameters), query)


async def counts(connection: Connection) -> dict[str, int]:
    """The number of jobs in each status."""
    return dict(await rows(connection, "SELECT status, count(*) FROM outbox.job GROUP BY status"))
