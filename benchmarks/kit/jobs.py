"""The jobs of the benchmarks, and queries about them. A connection blocks, so that no other task adds to a time."""

import json
from typing import Any

import psycopg

DESTINATION = "bench"
#: JSON of 500 bytes.
PAYLOAD = json.dumps("x" * 498)
COUNT_UNDELIVERED = "SELECT count(*) FROM outbox.job WHERE status <> 'done'"


def connect(dsn: str) -> psycopg.Connection:
    """A connection in autocommit."""
    return psycopg.connect(dsn, autocommit=True)


def fetch_row(connection: psycopg.Connection, query: str, *parameters: object) -> tuple[Any, ...]:
    """The one row of a query."""
    [found] = connection.execute(query.encode(), parameters or None).fetchall()
    return found


def truncate_outbox(connection: psycopg.Connection) -> None:
    """Removes all jobs, and all who subscribe."""
    connection.execute("TRUNCATE outbox.job, outbox.attempt, outbox.destination")
