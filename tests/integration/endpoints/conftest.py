"""A database with endpoints enabled and no replica, and the tenants acme and globex."""

import dataclasses
import re
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg import sql

from relay.database.connection.pool import Database
from relay.endpoints.scope import Scope
from relay.local.sandbox import Sandbox
from relay.operator.endpoints import changes
from relay.operator.endpoints.catalogue import sync_catalogue
from tests.conftest import EMPTY, Connection
from tests.integration.endpoints.policy import POLICY
from tests.support.endpoints import KEY, OTHER_KEY, SECTION
from tests.support.names import names  # noqa: F401 - a fixture
from tests.support.replica import Installation
from tests.support.wakes import wakes  # noqa: F401 - a fixture

# Nothing is sent to it: these tests start no replica, and test events go to a receiver of the test.
URL = "http://127.0.0.1:9/hooks/hunter2-path?token=hunter2-query"
DEAD = {"status": "'dead'", "claims": "3", "attempts": "3", "finished_at": "now()", "holds_lane": "false"}
DONE = {**DEAD, "status": "'done'", "locked_by": "'204'"}
BLOCKING = {**DEAD, "holds_lane": "true"}
BACKING_OFF = {"claims": "3", "attempts": "3", "run_at": "now() + interval '6 h'"}


@pytest.fixture
async def database(with_indexes: str) -> str:
    """The database with the indexes for endpoints, emptied, with the catalogue."""
    async with await psycopg.AsyncConnection.connect(with_indexes, autocommit=True) as connection:
        await connection.execute(re.sub(rb"DROP INDEX.*", b"", EMPTY))
    async with Database(with_indexes, name="test", pool_size=1) as connections:
        await sync_catalogue(connections, POLICY, generation=0, actor="test")
    return with_indexes


@pytest.fixture
async def acme(database: str) -> AsyncIterator[Scope]:
    """A tenant for which Ada acts, with the privileges of the relay's role."""
    dsn = psycopg.conninfo.make_conninfo(database, options="-c role=outbox_relay")
    async with Database(dsn, name="test", pool_size=4) as connections:
        yield Scope(connections, POLICY, "acme", "Ada")


@pytest.fixture
def globex(acme: Scope) -> Scope:
    """Another tenant."""
    return dataclasses.replace(acme, tenant="globex")


@pytest.fixture
async def installation(sandbox: Sandbox, tmp_path: Path, database: str) -> AsyncIterator[Installation]:
    """Runs commands with a configuration that has only the section `endpoints`."""
    installation = Installation(sandbox, tmp_path, database)
    installation.environment |= {"ENDPOINT_KEY": KEY, "OTHER_KEY": OTHER_KEY}
    installation.configure({}, endpoints=SECTION)
    yield installation
    await installation.close()


def with_policy(scope: Scope, **settings: Any) -> Scope:
    """Returns the same tenant under other settings."""
    return dataclasses.replace(scope, policy=dataclasses.replace(scope.policy, **settings))


async def added(scope: Scope, url: str = URL, **fields: Any) -> str:
    """Adds an endpoint, and returns its name."""
    return (await changes.add(scope, changes.Fields(url, **fields))).endpoint.name


async def rows(connection: Connection, query: str, *parameters: object) -> list[tuple[Any, ...]]:
    """Returns the rows of a query."""
    return await (await connection.execute(query.encode(), parameters or None)).fetchall()


async def job(
    connection: Connection,
    tenant: str,
    state: Mapping[str, str] = {},
    *,
    entity_key: str | None = None,
    topic: str = "order.paid",
    destination: str | None = None,
) -> int:
    """Inserts a job that has at most one subscriber, and returns its id. `state` has SQL expressions by column."""
    [(job_id,)] = await rows(
        connection,
        "INSERT INTO outbox.job (tenant, topic, entity_key, destination, payload)"
        """ VALUES (%s, %s, %s, %s, '{"order_id": 7}') RETURNING id""",
        tenant,
        topic,
        entity_key,
        destination,
    )
    if state:
        values = [sql.SQL("{} = {}").format(sql.Identifier(name), sql.SQL(text)) for name, text in state.items()]
        update = sql.SQL("UPDATE outbox.job SET {} WHERE id = {}")
        await connection.execute(update.format(sql.SQL(", ").join(values), job_id))
    return int(job_id)


async def failed(connection: Connection, job_id: int) -> None:
    """Records a failed attempt of a job."""
    await connection.execute(
        "INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, status, duration_s,"
        " response) VALUES (%s, 1, 1, 'r1-0badcafe', 'status', 'HTTP 503', 503, 0.25, 'busy')",
        (job_id,),
    )


async def stored(connection: Connection) -> str:
    """Returns the endpoints and the audit log as text."""
    query = "SELECT e::text FROM outbox.endpoint e UNION ALL SELECT o::text FROM outbox.operation o ORDER BY 1"
    return repr(await rows(connection, query))
