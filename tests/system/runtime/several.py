"""A replica's several databases, and the table that lists them."""

from collections.abc import Mapping

import psycopg
from psycopg.conninfo import conninfo_to_dict

from tests.support.receiver import Arrival

QUERY = "SELECT name, dbname FROM tenants ORDER BY place"


def named(dsns: Mapping[str, str]) -> dict:
    """The section `databases` that names these databases."""
    return {"named": {name: {"dsn": dsn} for name, dsn in dsns.items()}}


async def run(dsn: str, statement: str, *parameters: object) -> list[tuple]:
    """Runs a statement on a connection of its own, and returns its rows."""
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        cursor = await connection.execute(statement, parameters or None)
        return [] if cursor.description is None else await cursor.fetchall()


async def insert(dsn: str, jobs: int = 1, *, entities: int = 0, topic: str = "order.paid") -> None:
    """Inserts jobs with the keys key-1, key-2 … after those that exist; the payload names the database."""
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


def dbname(dsn: str) -> str:
    return str(conninfo_to_dict(dsn)["dbname"])


def origins(arrivals: list[Arrival]) -> list[str]:
    """The header Relay-Database of each request."""
    return [each.headers["Relay-Database"] for each in arrivals]


class Control:
    """The database with the list."""

    def __init__(self, dsn: str) -> None:
        self.dsn = dsn
        self.section = {"listed": {"dsn": dsn, "query": QUERY, "every_s": 0.1}}

    async def create(self) -> None:
        await run(self.dsn, "CREATE TABLE tenants (place serial, name text, dbname text, host text)")

    async def add(self, name: str, dsn: str) -> None:
        await run(self.dsn, "INSERT INTO tenants (name, dbname) VALUES (%s, %s)", name, dbname(dsn))

    async def remove(self, name: str) -> None:
        await run(self.dsn, "DELETE FROM tenants WHERE name = %s", name)
