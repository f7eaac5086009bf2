"""Fixtures that run `relay` like an operator: in its own process, with a configuration file and a real database."""

import os
from collections.abc import AsyncIterator
from pathlib import Path

import psycopg
import pytest
from psycopg import sql

from relay.database.connection.pool import Database
from relay.engine.fleet.store import FleetStore
from relay.model.destination import Destination
from relay.model.served import ServedDestinations
from tests.integration.cli.jobs import Insert
from tests.integration.cli.running import CONFIGURATION, SECRETS, Relay, Result
from tests.support.command import run_relay as run_command
from tests.support.queries import Connection


@pytest.fixture
def configured(tmp_path: Path) -> Path:
    """A configuration file with the destinations billing and search."""
    file = tmp_path / "relay.yaml"
    file.write_text(CONFIGURATION)
    return file


@pytest.fixture
def run_relay(tmp_path: Path) -> Relay:
    """Runs `relay` in the test's temporary directory, and fails if the output contains a traceback or a secret."""

    async def run(*arguments: str, **variables: str) -> Result:
        kept = {name: os.environ[name] for name in ("PATH", "HOME") if name in os.environ}
        result = Result(*await run_command(arguments, {**kept, **variables}, tmp_path))
        output = result.out + result.err
        assert "Traceback" not in output, output
        assert "hunter2" not in output, output
        assert not any(secret in output for secret in SECRETS.values()), output
        return result

    return run


@pytest.fixture
def relay(run_relay: Relay, configured: Path, database: str) -> Relay:
    """Runs `relay` with the configuration and the database of this test."""

    async def run(*arguments: str, **variables: str) -> Result:
        defaults = {"RELAY_DATABASE_DSN": database, "RELAY_CONFIG": str(configured), **SECRETS}
        return await run_relay(*arguments, **{**defaults, **variables})

    return run


@pytest.fixture
def insert(connection: Connection) -> Insert:
    """Inserts a job and returns its id. `columns` are then set to SQL expressions, such as `run_at="now()"`."""

    async def insert_job(
        destination: str | None = "billing", entity_key: str | None = None, *, topic: str = "order.paid",
        key: str | None = None, payload: str = "{}", **columns: str,
    ) -> int:  # fmt: skip
        cursor = await connection.execute(
            "INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, payload) "
            "VALUES (%s, %s, %s, %s, %s::json) RETURNING id",
            (destination, topic, entity_key, key, payload),
        )
        row = await cursor.fetchone()
        assert row is not None
        if columns:
            changes = sql.SQL(", ").join(
                sql.SQL("{} = {}").format(sql.Identifier(name), sql.SQL(text)) for name, text in columns.items()
            )
            await connection.execute(sql.SQL("UPDATE outbox.job SET {} WHERE id = {}").format(changes, row[0]))
        return int(row[0])

    return insert_job


@pytest.fixture
async def replica(database: str, _replica_heartbeats: None) -> AsyncIterator[str]:
    """Registers a live replica that serves billing and search and started 90 minutes ago. Yields its name."""
    async with Database(database, name="relay r1-0badcafe") as connections:
        destinations = [Destination(name, "") for name in ("billing", "search")]
        await FleetStore(connections, ServedDestinations(destinations), name="r1-0badcafe").heartbeat({}, idle=False)
        async with await psycopg.AsyncConnection.connect(database, autocommit=True) as connection:
            await connection.execute("UPDATE outbox.replica SET started_at = started_at - interval '90 min'")
        yield "r1-0badcafe"
