"""The ways to migrate a database: with the command, with another tool, and with psql."""

import os
import subprocess

import psycopg
import pytest

import relay.database.schema.apply
import relay.database.schema.migrate
from relay.database.schema.migrate import migrate
from relay.database.schema.upgrade import build_script
from relay.local.postgres import find_binaries
from tests.support.command import completed
from tests.support.table import value

CONCURRENT = """\
-- a half-built index is of no use
DROP INDEX CONCURRENTLY IF EXISTS outbox.job_topic;
CREATE INDEX CONCURRENTLY job_topic ON outbox.job (topic);
"""


async def with_the_command(dsn):
    await migrate(dsn)


async def with_another_tool(dsn):
    async with await psycopg.AsyncConnection.connect(dsn) as connection:
        await connection.execute(
            build_script(await value(connection, "SELECT max(version) FROM outbox.migration")).encode()
        )


both_ways = pytest.mark.parametrize("upgrade", [with_the_command, with_another_tool])


def relay(dsn: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs the command line in a separate process."""
    environment = {"PATH": os.environ["PATH"], "RELAY_DATABASE_DSN": dsn}
    return completed(arguments, environment)


def psql(dsn: str, sql: str) -> subprocess.CompletedProcess[str]:
    """Applies a script in one transaction."""
    command = [str(find_binaries() / "psql"), "-X", "-q", "-1", "-v", "ON_ERROR_STOP=1", "-d", dsn]
    return subprocess.run(command, input=sql, capture_output=True, text=True, check=False)
