"""Runs the query that lists databases, on a connection of its own."""

import asyncio
from typing import Any

from relay.database.connection.adapters import read_times_as_text
from relay.database.connection.identity import fetch_tokens
from relay.database.connection.login import Connection, Dsn, Login
from relay.database.statements import SQL


async def read_list(dsn: Dsn, query: str, *, limit: int, timeout_s: float) -> tuple[list[str], list[tuple[Any, ...]]]:
    """Returns the query's column names and at most `limit` rows. Raises one of DATABASE_ERRORS."""
    options: dict[str, Any] = {"application_name": "relay list", "client_encoding": "utf8", "prepare_threshold": None}
    login = Login(dsn)
    await fetch_tokens(login.dsn())
    async with (
        asyncio.timeout(timeout_s),
        await Connection.connect(login=login, timeout_s=timeout_s, **options) as connection,
    ):
        # Read dates and times as text rather than set DateStyle, which could change the result of the user's query.
        read_times_as_text(connection.adapters)
        await connection.set_read_only(True)
        await connection.execute(SQL["list_settings"], {"timeout": f"{round(timeout_s * 1000)}ms"})
        # With a cursor, the server neither computes nor sends the rows beyond the limit.
        async with connection.cursor("databases") as cursor:
            await cursor.execute(query.encode())
            return [column.name for column in cursor.description or ()], await cursor.fetchmany(limit)
