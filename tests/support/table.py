"""Queries of the tests, and waiting for a result by polling: a change by another process raises no event here."""

import asyncio
from typing import Any, LiteralString

from tests.conftest import Connection

PATIENCE_S = 60.0


async def rows(connection: Connection, query: LiteralString, *parameters: object) -> list[tuple[Any, ...]]:
    """The rows of a query."""
    cursor = await connection.execute(query, parameters or None)
    return await cursor.fetchall()


async def value(connection: Connection, query: LiteralString, *parameters: object) -> Any:
    """The one value of a query."""
    [[found]] = await rows(connection, query, *parameters)
    return found


async def until(connection: Connection, query: LiteralString, *parameters: object) -> None:
    """Repeat the query until its one value is true, for 60 s at most."""
    async with asyncio.timeout(PATIENCE_S):
        while not await value(connection, query, *parameters):
            await asyncio.sleep(0.02)


async def counts(connection: Connection) -> dict[str, int]:
    """The number of jobs in each status."""
    return dict(await rows(connection, "SELECT status, count(*) FROM outbox.job GROUP BY status"))
