"""Helpers that migrate a database with `relay migrate`, with the generated SQL script, or with psql."""

import os
import subprocess

import psycopg
import pytest

import relay.database.schema.apply
import relay.database.schema.migrate
from relay.database.schema.migrate import migrate
from relay.database.schema.upgrade import build_script
from relay.local.postgres import find_binaries
from tests.support.command import run_relay_sync
from tests.support.queries import value

CONCURRENT = """\
-- a half-built index is of no use
DROP INDEX CONCURRENTLY IF EXISTS outbox.job_topic;
CREATE INDEX CONCURRENTLY job_topic ON outbox.job (topic);
"""


async def migrate_with_command(dsn):
    await migrate(dsn)


async def migrate_with_script(dsn):
    async with await psycopg.AsyncConnection.connect(dsn) as connection:
        await connection.execute(
            build_script(await value(connection, "SELECT max(version) FROM outbox.migration")).encode()
        )


each_migration_method = pytest.mark.parametrize("upgrade", [migrate_with_command, migrate_with_script])


def relay(dsn: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a `relay` command in a separate process."""
    environment = {"PATH": os.environ["PATH"], "RELAY_DATABASE_DSN": dsn}
    return run_relay_sync(arguments, environment)


def psql(dsn: str, sql: str) -> subprocess.CompletedProcess[str]:
    """Applies a script in one transaction."""
    command = [str(find_binaries() / "psql"), "-X", "-q", "-1", "-v", "ON_ERROR_STOP=1", "-d", dsn]
    return subprocess.run(command, input=sql, capture_output=True, text=True, check=False)
