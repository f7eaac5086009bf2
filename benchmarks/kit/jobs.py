"""Benchmark payloads and job queries. Connections are synchronous, so that other tasks cannot distort timings."""

import json
from typing import Any

import psycopg

DESTINATION = "bench"
#: A 500-byte JSON payload.
PAYLOAD = json.dumps("x" * 498)
COUNT_UNDELIVERED = "SELECT count(*) FROM outbox.job WHERE status <> 'done'"


def connect(dsn: str) -> psycopg.Connection:
    """Opens a connection in autocommit mode."""
    return psycopg.connect(dsn, autocommit=True)


def fetch_row(connection: psycopg.Connection, query: str, *parameters: object) -> tuple[Any, ...]:
    """Returns the only row of a query."""
    [found] = connection.execute(query.encode(), parameters or None).fetchall()
    return found


def truncate_outbox(connection: psycopg.Connection) -> None:
    """Deletes all jobs, attempts and destinations."""
    connection.execute("TRUNCATE outbox.job, outbox.attempt, outbox.destination")
