"""Fixtures and helpers that run commands on multiple databases and insert rows into them."""

import json
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tests.integration.cli.running import CONFIGURATION, SECRETS, Relay, Result
from tests.support.configuration import database_settings, dsn_reference
from tests.support.databases import temporary_database
from tests.support.endpoints.installation import KEY, SECTION
from tests.support.postgres import Postgres
from tests.support.queries import RESET_SQL

#: The socket directory does not exist, so connecting always fails.
UNREACHABLE_DSN = "host=/nonexistent-folder dbname=away password=hunter2-away"
#: Records that a replica serving billing and search last visited the database the given number of seconds ago. After
#: 630 s without a visit, the database is no longer considered served.
VISIT = """
INSERT INTO outbox.visit (seen_at, seen_by, version, every_s, destinations, endpoints)
VALUES (now() - %s * interval '1 s', 'r2-0ddba11', '1.2.0', 300, '{billing,search}', false)
    ON CONFLICT (latest) DO UPDATE SET seen_at = excluded.seen_at
"""
_DIE = """
UPDATE outbox.job SET status = 'dead', holds_lane = false, claims = 1, attempts = 1, finished_at = now() WHERE id = %s
"""


class Shards:
    """Runs `relay` with a `databases` section.

    Every connection string contains a password, and `run_relay` fails if that password appears in the output.
    """

    def __init__(self, run_relay: Relay, file: Path) -> None:
        self._run_relay, self.file = run_relay, file
        self.variables: dict[str, str] = {}

    def configure(
        self, named: Mapping[str, str], *, listed: tuple[str, str] | None = None, more: str = "", **common: object
    ) -> None:
        """Writes the configuration file.

        `listed` is a connection string and a query, and `common` becomes the `database` section.
        """
        groups = database_settings(
            {name: self._secret(dsn) for name, dsn in named.items()},
            listed and {"dsn": self._secret(listed[0]), "query": listed[1]},
            **common,
        )
        lines = [f"{group}: {json.dumps(keys)}" for group, keys in groups.items()]
        self.file.write_text("\n".join([CONFIGURATION + more, *lines]))

    def configure_endpoints(self, named: Mapping[str, str], *, listed: tuple[str, str] | None = None) -> None:
        """Like `configure`, but also adds an `endpoints` section."""
        self.variables["ENDPOINT_KEY"] = KEY
        self.configure(named, listed=listed, more=f"endpoints: {json.dumps({**SECTION, 'deadline_s': 5})}")

    async def __call__(self, *arguments: str) -> Result:
        return await self._run_relay(*arguments, RELAY_CONFIG=str(self.file), **SECRETS, **self.variables)

    def _secret(self, dsn: str) -> dict[str, str]:
        has_password = "password" in conninfo_to_dict(dsn)
        return dsn_reference(self.variables, dsn if has_password else make_conninfo(dsn, password="hunter2-db"))


@pytest.fixture
def shards(run_relay: Relay, configured: Path) -> Shards:
    return Shards(run_relay, configured)


@pytest.fixture(scope="module")
async def _second(postgres: Postgres, template: str) -> AsyncIterator[str]:
    """A second database, shared by the tests of a module because creating and dropping a database is slow."""
    async with temporary_database(postgres, template, "second") as dsn:
        yield dsn


@pytest.fixture
def dsns(database: str, _second: str) -> dict[str, str]:
    """The connection strings of two empty, migrated databases. `north` is the database of the `database` fixture."""
    query(_second, RESET_SQL.decode())
    return {"north": database, "south": _second}


def query(dsn: str, statement: str, *parameters: object) -> list[tuple[Any, ...]]:
    """Runs a statement, and returns its rows if it has any."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        cursor = connection.execute(statement.encode(), parameters or None)
        return cursor.fetchall() if cursor.description is not None else []


def add_job(dsn: str, *, dead: bool = False, key: str | None = None) -> int:
    """Inserts a job for billing, and returns its id."""
    insert = "INSERT INTO outbox.job (destination, topic, idempotency_key, payload) VALUES ('billing', 'a', %s, '{}')"
    [(job_id,)] = query(dsn, f"{insert} RETURNING id", key)
    if dead:
        query(dsn, _DIE, job_id)
    return int(job_id)
