"""SQL query helpers for tests."""

import contextlib
from pathlib import Path
from typing import Any

import psycopg
from psycopg import sql
from psycopg.rows import TupleRow

from tests.support.waiting import eventually

#: SQL that empties a migrated database.
RESET_SQL = Path(__file__).with_name("empty.sql").read_bytes()
#: SQL that keeps the next INSERT from advancing job ids to the clock, so that a test can refer to job 1.
SMALL_IDS_SQL = b"SELECT setval('outbox.job_id_stamp', outbox.current_id_stamp('outbox.job'))"
_JOBS = "SELECT destination, status, count(*), sum(attempts) FROM outbox.job GROUP BY 1, 2 ORDER BY 1, 2 LIMIT 100"

Connection = psycopg.AsyncConnection[TupleRow]


async def rows(connection: Connection, query: str | sql.Composed, *parameters: object) -> list[tuple[Any, ...]]:
    """Returns all rows of a query."""
    cursor = await connection.execute(query.encode() if isinstance(query, str) else query, parameters or None)
    return await cursor.fetchall()


async def column(connection: Connection, query: str | sql.Composed, *parameters: object) -> list[Any]:
    """Returns the first column of each row of a query."""
    return [row[0] for row in await rows(connection, query, *parameters)]


async def one(connection: Connection, query: str | sql.Composed, *parameters: object) -> tuple[Any, ...]:
    """Returns the only row of a query."""
    [row] = await rows(connection, query, *parameters)
    return row


async def value(connection: Connection, query: str | sql.Composed, *parameters: object) -> Any:
    """Returns the first column of a query's only row."""
    return (await one(connection, query, *parameters))[0]


async def until(connection: Connection, query: str, *parameters: object) -> None:
    """Repeats a single-value query until it returns true. On timeout, the error includes a summary of the job table."""
    try:
        await eventually(lambda: value(connection, query, *parameters), query)
    except TimeoutError as error:
        with contextlib.suppress(psycopg.Error):
            error.add_note(f"destination, status, jobs and attempts: {await rows(connection, _JOBS)}")
        raise


async def counts(connection: Connection) -> dict[str, int]:
    """Returns the number of jobs in each status."""
    return dict(await rows(connection, "SELECT status, count(*) FROM outbox.job GROUP BY status"))
