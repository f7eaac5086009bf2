"""Helpers that enable and add customer endpoints directly in the database, without a running relay process."""

from pathlib import Path

from psycopg import sql

from relay.config import load
from relay.database.connection.pool import Database
from relay.operator.endpoints.catalog import sync_catalog
from tests.support.endpoints.installation import KEY
from tests.support.queries import Connection, rows, until, value
from tests.support.schema.rows import insert

URL = "https://acme.example/hooks/path-token?query-token"
SECTION = """
endpoints:
  keys: [{env: KEY}]
  topics: {order.paid: {}, order.shipped: {}, invoice.sent: {}}
  max_per_tenant: 3
"""


async def write_catalog(dsn: str, folder: Path) -> None:
    """Enables endpoints by writing the topic catalog as `relay sync` does, but without the endpoint indexes."""
    (folder / "relay.yaml").write_text(SECTION)
    policy = load(folder / "relay.yaml", {"RELAY_DATABASE_DSN": dsn, "KEY": KEY}).resolved_endpoints()
    assert policy is not None
    async with Database(dsn, name="catalogue") as database:
        await sync_catalog(database, policy, generation=0, actor="ada")


async def call(connection: Connection, function: str, **arguments: object) -> object:
    """Calls a function in the `outbox` schema with named arguments."""
    named = sql.SQL(", ").join(sql.SQL("{} => {}").format(sql.Identifier(n), v) for n, v in arguments.items())
    return await value(connection, sql.SQL("SELECT {}({})").format(sql.Identifier("outbox", function), named))


async def add(connection: Connection, tenant: str = "acme", **arguments: object) -> str:
    """Adds an endpoint, and returns its name."""
    return str(await call(connection, "add_endpoint", **{"tenant": tenant, "url": URL, **arguments}))


async def publish(connection: Connection, tenant: str | None, topic: str = "order.paid") -> int:
    """Inserts a job without a destination."""
    return await insert(connection, destination=None, tenant=tenant, topic=topic)


async def routed(connection: Connection) -> list[tuple[str | None, str | None, str]]:
    """Returns the destination, tenant and topic of each job."""
    return await rows(connection, "SELECT destination, tenant, topic FROM outbox.job ORDER BY id")


async def until_blocked(observer: Connection, waiting: Connection) -> None:
    """Polls until the session `waiting` is blocked on a lock. PostgreSQL sends no notification for a lock wait."""
    await until(observer, "SELECT pg_blocking_pids(%s)", waiting.info.backend_pid)
