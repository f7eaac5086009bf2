"""Configurations with several databases."""

import contextlib
import json
import socket
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tests.integration.cli.conftest import CONFIGURATION, SECRETS, Relay, Result

Several = Callable[..., dict[str, str]]

#: No server listens in this folder.
AWAY = "host=/nonexistent-folder dbname=away password=hunter2-away"


class Shards:
    """Runs `relay` with a section `databases`. Every connection string has a password, which `run_relay` looks for."""

    def __init__(self, run_relay: Relay, file: Path) -> None:
        self._run_relay, self.file = run_relay, file
        self.variables: dict[str, str] = {}

    def configure(
        self, named: Mapping[str, str], *, listed: tuple[str, str] | None = None, more: str = "", **common: object
    ) -> None:
        """`listed` is a connection string and a query; `common` the section `database`."""
        section: dict[str, Any] = {"named": {name: {"dsn": self._secret(dsn)} for name, dsn in named.items()}}
        if listed:
            section["listed"] = {"dsn": self._secret(listed[0]), "query": listed[1]}
        self.file.write_text(f"{CONFIGURATION}{more}\ndatabase: {json.dumps(common)}\ndatabases: {json.dumps(section)}")

    async def __call__(self, *arguments: str) -> Result:
        return await self._run_relay(*arguments, RELAY_CONFIG=str(self.file), **SECRETS, **self.variables)

    def _secret(self, dsn: str) -> dict[str, str]:
        name = f"DSN_{len(self.variables)}"
        self.variables[name] = dsn if "password" in conninfo_to_dict(dsn) else make_conninfo(dsn, password="hunter2-db")
        return {"env": name}


@pytest.fixture
def shards(run_relay: Relay, configured: Path) -> Shards:
    return Shards(run_relay, configured)


def query(dsn: str, statement: str, *parameters: object) -> list[tuple[Any, ...]]:
    """Runs a statement, and returns its rows if it has any."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        cursor = connection.execute(statement.encode(), parameters or None)
        return cursor.fetchall() if cursor.description else []


def add_job(dsn: str, *, dead: bool = False, key: str | None = None) -> int:
    """Inserts a job for billing, and returns its id."""
    insert = "INSERT INTO outbox.job (destination, topic, idempotency_key, payload) VALUES ('billing', 'a', %s, '{}')"
    [(job_id,)] = query(dsn, f"{insert} RETURNING id", key)
    if dead:
        died = "UPDATE outbox.job SET status = 'dead', claims = 1, attempts = 1, finished_at = now()"
        query(dsn, f"{died} WHERE id = %s", job_id)
    return int(job_id)


def dbname(dsn: str) -> str:
    return str(conninfo_to_dict(dsn)["dbname"])


@contextlib.contextmanager
def silent_server() -> Iterator[str]:
    """The connection string of a server that accepts connections and never answers."""
    with socket.create_server(("127.0.0.1", 0), backlog=128) as server:
        yield f"host=127.0.0.1 port={server.getsockname()[1]} dbname=silent"
