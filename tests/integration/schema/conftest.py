"""Fixtures for the schema tests: a login and a connection for each outbox role, and separate databases."""

import socket
from collections.abc import AsyncIterator, Iterator

import psycopg
import pytest
from psycopg import sql

from tests.support.environment import MAJOR, OPTIONS, new_sandbox
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.queries import Connection
from tests.support.schema.captured import new_shop, shop, shop_dsn  # noqa: F401
from tests.support.schema.tracker import tracker  # noqa: F401

LOGINS = {"schema_producer": "outbox_producer", "schema_relay": "outbox_relay", "schema_reader": "outbox_reader"}


@pytest.fixture(scope="session", autouse=True)
def _logins(migrated: str) -> None:
    with psycopg.connect(migrated, autocommit=True) as connection:
        for login, role in LOGINS.items():
            connection.execute(f"CREATE ROLE {login} LOGIN IN ROLE {role}".encode())


@pytest.fixture
async def producer(database: str) -> AsyncIterator[Connection]:
    """An autocommit connection to `database` as a member of `outbox_producer`."""
    async with await psycopg.AsyncConnection.connect(database, user="schema_producer", autocommit=True) as connection:
        yield connection


@pytest.fixture
async def replica(database: str) -> AsyncIterator[Connection]:
    """An autocommit connection to `database` as a member of `outbox_relay`."""
    async with await psycopg.AsyncConnection.connect(database, user="schema_relay", autocommit=True) as connection:
        yield connection


@pytest.fixture
async def viewer(database: str) -> AsyncIterator[Connection]:
    """An autocommit connection to `database` as a member of `outbox_reader`."""
    async with await psycopg.AsyncConnection.connect(database, user="schema_reader", autocommit=True) as connection:
        yield connection


@pytest.fixture
def unused_port() -> Iterator[int]:
    """A TCP port on 127.0.0.1 that refuses connections: it is bound but not listening."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield int(taken.getsockname()[1])


@pytest.fixture
def copy(postgres: Postgres, template: str, _numbers: Iterator[int]) -> str:
    """The DSN of a new migrated database that no other test uses."""
    return postgres.create_database(f"copy_{next(_numbers)}", template=template)


@pytest.fixture(scope="module")
def _other_cluster() -> Iterator[Postgres]:
    with (
        new_sandbox() as sandbox,
        Postgres(sandbox, binaries=binaries(MAJOR), options=OPTIONS, tcp=True, quick_sessions=True) as postgres,
    ):
        yield postgres


@pytest.fixture
def other_cluster(_other_cluster: Postgres) -> Postgres:
    """A separate cluster without the relay's roles."""
    with psycopg.connect(_other_cluster.dsn(), autocommit=True) as connection:
        for (name,) in connection.execute(
            "SELECT datname FROM pg_database WHERE datname NOT IN ('postgres')"
        ).fetchall():
            if not name.startswith("template"):
                connection.execute(sql.SQL("DROP DATABASE {} WITH (FORCE)").format(sql.Identifier(name)))
        for role in (*LOGINS.values(), "owner"):
            connection.execute(sql.SQL("DROP ROLE IF EXISTS {}").format(sql.Identifier(role)))
    return _other_cluster
