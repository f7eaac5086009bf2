"""Fixtures for stores that connect as least-privilege roles with various session defaults."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Any

import psycopg
import pytest
from psycopg import sql
from psycopg.conninfo import make_conninfo

from relay.database.connection.pool import Database
from tests.support.engine.jobs import LEASE_S, Jobs
from tests.support.engine.store import Store
from tests.support.environment import POOLER
from tests.support.queries import Connection

# Defaults that an administrator may have set for a role.
ROLES: dict[str, dict[str, str]] = {
    "plain": {},
    "repeatable_read": {"default_transaction_isolation": "repeatable read"},
    "hostile": {
        "default_transaction_isolation": "serializable",
        "default_transaction_read_only": "on",
        "default_transaction_deferrable": "on",
        "search_path": "elsewhere",
        "client_encoding": "LATIN1",
        "datestyle": "SQL, DMY",
        "intervalstyle": "sql_standard",
        "timezone": "Asia/Kathmandu",
        "bytea_output": "escape",
        "extra_float_digits": "-15",
        "lock_timeout": "3ms",
        "statement_timeout": "7s",
        "idle_in_transaction_session_timeout": "7s",
        "jit": "on",
        "jit_above_cost": "0",
        "transform_null_equals": "on",
        "array_nulls": "off",
        "exit_on_error": "on",
        "enable_indexscan": "off",
        "enable_nestloop": "off",
        "synchronous_commit": "off",
    },
}


@pytest.fixture(scope="session")
def _roles(migrated: str) -> None:
    with psycopg.connect(migrated, autocommit=True) as connection:
        # The roles may exist already, because this fixture runs once per conftest.py that imports it.
        if connection.execute("SELECT FROM pg_roles WHERE rolname = 'relay_plain'").rowcount:
            return
        for name, settings in ROLES.items():
            role = sql.Identifier(f"relay_{name}")
            connection.execute(sql.SQL("CREATE ROLE {} LOGIN IN ROLE outbox_relay").format(role))
            for setting, value in settings.items():
                connection.execute(
                    sql.SQL("ALTER ROLE {} SET {} = {}").format(role, sql.Identifier(setting), sql.Literal(value))
                )


@pytest.fixture
def role(request: pytest.FixtureRequest) -> str:
    """The role that the stores connect as. A test can parametrize it."""
    return getattr(request, "param", "plain")


@pytest.fixture
async def open_database(pooled: str, role: str, _roles: None) -> AsyncIterator[Callable[..., Awaitable[Database]]]:
    """Returns a function that opens a connection pool as `role`. The pools are closed after the test."""
    async with AsyncExitStack() as stack:

        async def open_(name: str = "test", **options: Any) -> Database:
            dsn = make_conninfo(pooled, user=f"relay_{role}")
            return await stack.enter_async_context(
                Database(dsn, name=name, **{"prepared_statements": not POOLER, **options})
            )

        yield open_


@pytest.fixture
async def replica(open_database: Callable[..., Awaitable[Database]]) -> Callable[..., Awaitable[Store]]:
    """Returns a function that creates a store acting as the named replica."""

    async def start(name: str, *, lease_s: float = LEASE_S) -> Store:
        return Store(await open_database(name), locked_by=name, lease_s=lease_s)

    return start


@pytest.fixture
async def store(replica: Callable[..., Awaitable[Store]]) -> Store:
    """The store of the replica `first`, which most tests use."""
    return await replica("first")


@pytest.fixture
async def other(replica: Callable[..., Awaitable[Store]]) -> Store:
    """The store of a second replica."""
    return await replica("second")


@pytest.fixture
def jobs(connection: Connection) -> Jobs:
    """A helper that inserts and reads jobs."""
    return Jobs(connection)


@pytest.fixture
async def connections(database: str) -> AsyncIterator[Database]:
    """A replica's connection pool for the emptied database."""
    async with Database(database, name="relay stages") as connections:
        await connections.wait_until_connected(30)
        yield connections
