"""Helpers that set up and inspect an outbox in the multi-database dashboard tests."""

from typing import Any

from psycopg import sql

from tests.support.databases import connected
from tests.support.queries import rows
from tests.support.waiting import eventually
from tests.support.web.dashboard import TOKENS, ServedDashboard

HOOK = {"url": "http://127.0.0.1:9/hook"}


async def contents(dsn: str) -> list[Any]:
    """Returns the rows of every outbox table, omitting `seen_at` because the fixture's heartbeat updates it."""
    async with connected(dsn) as connection:
        tables = await rows(connection, "SELECT tablename FROM pg_tables WHERE schemaname = 'outbox' ORDER BY 1")
        query = sql.SQL("SELECT (to_jsonb(t) - 'seen_at')::text FROM outbox.{} t ORDER BY 1")
        queries = [query.format(sql.Identifier(*each)) for each in tables]
        return [await (await connection.execute(query)).fetchall() for query in queries]


_REGISTER = """
WITH registered AS (INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{a}'), ('search', '{a}'))
INSERT INTO outbox.replica (name, version, started_at, seen_at, destinations, state)
VALUES ('relay-0', '1', now(), now(), '{billing,search}', '{}')
"""


async def make_healthy(dsn: str) -> str:
    """Registers the configured destinations and a fake replica, and returns `dsn`. Requires `_replica_heartbeats`."""
    async with connected(dsn) as connection:
        await connection.execute(_REGISTER)
    return dsn


async def list_databases(site: ServedDashboard, wait_for: str | None = None) -> dict[str, Any]:
    """Returns the API's database list by name. If `wait_for` is a database, first waits for its backlog."""
    found: dict[str, Any] = {}

    async def has_responded() -> bool:
        nonlocal found
        found = {each["name"]: each for each in (await program.get("/admin/api/v1/databases")).json()["databases"]}
        return wait_for is None or bool(found[wait_for]["backlog"])

    async with site.api_client(TOKENS["viewer"]) as program:
        await eventually(has_responded)
    return found
