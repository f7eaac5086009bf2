"""Writes the .txt files in relay/database/schema, which describe the schema and its history: `make generate`."""

import asyncio

import psycopg
from psycopg import AsyncConnection

from relay.database.connection.pool import Database
from relay.database.schema.functions import LAST_VERSION_WITH_BODIES, load_functions
from relay.database.schema.history import catalog_digests, recorded_digests
from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.database.schema.upgrade import CREATE_MIGRATION_TABLE, CREATE_SCHEMA, function_statements, with_correction
from relay.database.statements import SQL
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tests.support.repository import ROOT

CATALOG = ROOT / "relay/database/schema/catalog.txt"
OBJECTS = CATALOG.with_name("objects.txt")
HISTORY = CATALOG.with_name("history.txt")
FUNCTIONS = CATALOG.with_name("functions.txt")


async def snapshot(dsn: str) -> str:
    """Returns the text of catalog.txt for a database. As a side effect, creates the schema outbox_capture."""
    async with await AsyncConnection.connect(dsn) as connection:
        await connection.execute("SELECT outbox.prepare_capture()")
    async with Database(dsn, name="snapshot") as connections:
        _, rows = await connections.transact(("catalog_settings", {}), ("catalog", {}))
    return "".join("\t".join(map(str, row)) + "\n" for row in sorted(rows))


def render_catalog() -> str:
    """Returns the text of catalog.txt for a new, fully migrated database."""
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres:
        dsn = postgres.create_database("snapshot")
        asyncio.run(migrate(dsn))
        return asyncio.run(snapshot(dsn))


def render_functions() -> str:
    """Returns the text of functions.txt: each function, its hash, and the migration that last changed it."""
    return "".join(sorted(f"{each.name} {each.digest} {each.version}\n" for each in load_functions()))


def render_objects() -> str:
    """Returns the text of objects.txt: each object, and the migrations that create and drop it (0 if not dropped)."""
    lives, alive = [], {}
    with (
        Sandbox() as sandbox,
        Postgres(sandbox, options={"fsync": "off"}, tcp=True) as postgres,
        psycopg.connect(postgres.dsn(), autocommit=True, options="-c search_path=pg_catalog") as connection,
    ):
        connection.execute(CREATE_SCHEMA + CREATE_MIGRATION_TABLE)
        before = {(kind, name) for kind, name, *_ in connection.execute(SQL["objects"])}
        for migration in load_migrations():
            text = b";\n".join(each.sql for each in with_correction(migration, load_migrations()))
            for statement in [text] if migration.transactional else text.split(b";\n"):
                connection.execute(statement)
            now = {(kind, name): part_of for kind, name, part_of, _ in connection.execute(SQL["objects"])}
            lives += [(*each, alive.pop(each), migration.version) for each in alive.keys() - now.keys()]
            for each in now.keys() - before:
                if now[each] is None or ("relation", now[each]) in before:
                    alive[each] = migration.version
            before = set(now)
    lives += [(*each, since, 0) for each, since in alive.items()]
    return "".join("\t".join(map(str, each)) + "\n" for each in sorted(lives))


def render_history() -> str:
    """Returns the text of history.txt.

    Each line has the hashes of a definition, the migration that introduces the definition, and the migration that
    replaces or drops it (0 if it is still current).

    The migrations cannot rebuild the functions of an earlier version, so these hashes are kept from the existing file.
    """
    lives, alive, latest = [], {}, len(load_migrations())
    with (
        Sandbox() as sandbox,
        Postgres(sandbox, options={"fsync": "off"}, tcp=True) as postgres,
        psycopg.connect(postgres.dsn(), autocommit=True, options="-c search_path=pg_catalog") as connection,
    ):
        connection.execute(CREATE_SCHEMA + CREATE_MIGRATION_TABLE)
        for migration in load_migrations():
            for statement in [migration.sql] if migration.transactional else migration.sql.split(b";\n"):
                connection.execute(statement)
            if migration.version == latest:
                connection.execute(b";\n".join(function_statements(0, latest)))
            with connection.transaction():
                connection.execute(SQL["catalog_settings"], {})
                rows = connection.execute(SQL["catalog"], {}).fetchall()
            now = catalog_digests(rows)
            if LAST_VERSION_WITH_BODIES < migration.version < latest:
                recorded = dict(recorded_digests(migration.version))
                functions = catalog_digests(row for row in rows if row[0] == "function")
                now = (now - functions) | {(name, recorded.get(name, definition)) for name, definition in functions}
            lives += [(alive.pop(each), migration.version, each) for each in alive.keys() - now]
            alive |= dict.fromkeys(now - alive.keys(), migration.version)
    lives += [(since, 0, each) for each, since in alive.items()]
    return "".join(sorted(f"{name} {definition} {since} {until}\n" for since, until, (name, definition) in lives))
