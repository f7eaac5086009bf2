"""Creates and runs the relay installation that a benchmark measures."""

import sys
import tempfile
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import psycopg

from benchmarks.kit.jobs import COUNT_UNDELIVERED, connect, fetch_row
from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.support.installation import Installation, Replica
from tests.support.postgres import Postgres
from tests.support.releases import release_installation
from tests.support.waiting import eventually

_SESSIONS = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'relay %' AND datname = current_catalog"


def make_installation(sandbox: Sandbox, dsn: str = "", *, release: str | None = None) -> Installation:
    """Returns an installation of the working tree or a `release`, with default settings and without the fork server."""
    folder = Path(tempfile.mkdtemp(dir=sandbox.path))
    installation = (
        release_installation(release, sandbox, folder, dsn)
        if release
        else Installation(sandbox, folder, dsn, fresh=True)
    )
    installation.base_settings = {}
    return installation


async def create_migrated_db(postgres: Postgres, database: str) -> str:
    """Creates and migrates a database, and returns its DSN."""
    dsn = postgres.create_database(database)
    await migrate(dsn)
    return dsn


@asynccontextmanager
async def installation_on(sandbox: Sandbox, postgres: Postgres, database: str) -> AsyncIterator[Installation]:
    """Yields an installation with a new database on this server. Its replicas log only errors."""
    async with make_installation(sandbox, await create_migrated_db(postgres, database)) as installation:
        installation.base_settings = {"log": {"level": "error"}}
        yield installation


@asynccontextmanager
async def temp_installation(options: Mapping[str, str] | None = None) -> AsyncIterator[Installation]:
    """Yields an installation on a new server, whose commits are durable unless `options` change that."""
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True, options=options) as postgres:
        async with installation_on(sandbox, postgres, "bench") as installation:
            yield installation


@asynccontextmanager
async def running_replica(
    installation: Installation, destinations: Mapping[str, Mapping[str, object]], **groups: Mapping[str, object]
) -> AsyncIterator[Replica]:
    """Starts a replica, and yields it once it has connected. Asserts that the replica shuts down cleanly."""
    installation.configure(destinations, **groups)
    await installation.succeed("sync")
    replica = await installation.spawn()
    with connect(installation.dsn) as connection:
        # Wait for a database session, because the configured log level suppresses `replica_started`.
        await eventually(
            lambda: not replica.is_alive or fetch_row(connection, _SESSIONS) != (0,), "the replica's start"
        )
    assert replica.is_alive, f"the replica did not start: {replica.log}"
    yield replica
    code = await replica.stop()
    sys.stderr.write(replica.log)
    assert code == 0, "the replica failed"


async def wait_until_drained(connection: psycopg.Connection, replica: Replica, every_s: float = 0.05) -> None:
    """Waits until every job is delivered."""
    await eventually(
        lambda: not replica.is_alive or fetch_row(connection, COUNT_UNDELIVERED) == (0,), within_s=None, every_s=every_s
    )
    assert replica.is_alive, f"the replica ended early: {replica.log}"
