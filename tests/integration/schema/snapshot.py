"""Writes schema/catalog.txt, what the migrations build, from a fresh database: `make catalog`."""

import asyncio
from pathlib import Path

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

CATALOG = Path(__file__).parents[3] / "schema" / "catalog.txt"


async def snapshot(dsn: str) -> str:
    """Returns the text of schema/catalog.txt for a database."""
    async with Database(dsn, name="snapshot") as connections:
        _, rows = await connections.transact(("print_settings", {}), ("catalog", {}))
    return "".join("\t".join(map(str, row)) + "\n" for row in sorted(rows))


async def _write(dsn: str) -> None:
    await migrate(dsn)
    CATALOG.write_text(await snapshot(dsn))


if __name__ == "__main__":
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        asyncio.run(_write(postgres.create_database("snapshot")))
