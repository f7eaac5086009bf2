"""ORM schema tools must not change the outbox when they are run on the models in docs/produce/node.md.

The tools run as the owner of the outbox schema, as they would in an installation with a single login.
"""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from psycopg.conninfo import conninfo_to_dict

from relay.database.connection.pool import Database
from relay.database.schema.diff import diff_schema
from relay.database.schema.migrate import migrate
from tests.release.languages.node_app import node_modules, producer_examples
from tests.support.databases import connected
from tests.support.queries import rows

# The timeout is long because the first test installs the npm packages.
pytestmark = pytest.mark.timeout(600)

DRIVERS = Path(__file__).parent / "producers"


@pytest.fixture
async def outbox(new_database: str, tmp_path: Path) -> str:
    """The DSN of a migrated database with one job. Also writes the code of docs/produce/node.md to `tmp_path`."""
    (tmp_path / "node_modules").symlink_to(node_modules())
    (tmp_path / "page.mjs").write_text(producer_examples())
    await migrate(new_database)
    async with connected(new_database) as connection:
        await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}')")
    return new_database


def run(dsn: str, folder: Path, *command: str) -> None:
    parts = conninfo_to_dict(dsn)
    names = {"PGHOST": "host", "PGPORT": "port", "PGUSER": "user", "PGDATABASE": "dbname"}
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), **{k: str(parts[v]) for k, v in names.items()}}
    done = subprocess.run(
        command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


async def assert_only_orders_were_made(dsn: str) -> None:
    async with Database(dsn, name="test") as database:
        assert await diff_schema(database) == []
    async with connected(dsn) as connection:
        assert await rows(connection, "SELECT topic FROM outbox.job") == [("order.paid",)]
        assert await rows(connection, "SELECT FROM public.orders") == []


@pytest.mark.parametrize("option", ["alter", "force"])
async def test_sequelize_syncs_only_the_applications_tables(outbox: str, tmp_path: Path, option: str) -> None:
    shutil.copy(DRIVERS / "sync.mjs", tmp_path)
    run(outbox, tmp_path, "node", "sync.mjs", option)
    await assert_only_orders_were_made(outbox)


def drizzle_kit(dsn: str, folder: Path, *arguments: str) -> None:
    """Runs drizzle-kit with the documented code as its schema file. drizzle-kit reads only the exported tables."""
    with (folder / "page.mjs").open("a") as page:
        page.write("\nexport { orders };\n")
    # With an empty URL, the pg driver takes its connection settings from the PG* variables.
    config = {"dialect": "postgresql", "schema": "page.mjs", "dbCredentials": {"url": "postgresql://"}}
    (folder / "drizzle.config.json").write_text(json.dumps({**config, "schemaFilter": ["public"]}))
    run(dsn, folder, "node_modules/.bin/drizzle-kit", *arguments)


async def test_drizzle_kit_pushes_only_the_applications_tables(outbox: str, tmp_path: Path) -> None:
    drizzle_kit(outbox, tmp_path, "push", "--force")
    await assert_only_orders_were_made(outbox)


async def test_drizzle_kit_generates_only_the_applications_tables(outbox: str, tmp_path: Path) -> None:
    drizzle_kit(outbox, tmp_path, "generate")
    [migration] = (tmp_path / "drizzle").glob("*.sql")
    assert 'CREATE TABLE "orders"' in migration.read_text()
    assert "outbox" not in migration.read_text()
