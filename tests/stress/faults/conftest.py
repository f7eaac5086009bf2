"""Fixtures for the fault injection tests, each of which gets its own PostgreSQL server.

The pytest process enters new Linux namespaces and cannot leave them, so run these tests separately from all others.
"""

from collections.abc import AsyncIterator, Iterator

import pytest

from relay.database.schema.migrate import migrate
from relay.local.sandbox import Sandbox
from tests.stress.faults import namespace
from tests.stress.faults.jobs import SETTINGS, Jobs
from tests.stress.faults.traffic import Traffic, start_traffic
from tests.support.databases import connected
from tests.support.environment import MAJOR, OPTIONS
from tests.support.installation import SECRET, Installation
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.receiver import Receiver


@pytest.fixture
def sandbox() -> Iterator[Sandbox]:
    """A sandbox for the test's files and processes, inside private network and mount namespaces."""
    namespace.enter()
    with Sandbox() as sandbox:
        yield sandbox


@pytest.fixture
def server(sandbox: Sandbox) -> Iterator[Postgres]:
    """A PostgreSQL server that also listens on 127.0.0.2, an address that only the replicas use."""
    options = {**OPTIONS, "listen_addresses": "127.0.0.1,127.0.0.2"}
    with Postgres(sandbox, binaries=binaries(MAJOR), options=options, tcp=True) as server:
        yield server


@pytest.fixture
async def traffic(sandbox: Sandbox, server: Postgres) -> AsyncIterator[Traffic]:
    """Running producers and replicas. The replicas connect to the database at 127.0.0.2."""
    async with start_traffic(sandbox, server, server.create_database("faults"), host="127.0.0.2") as traffic:
        yield traffic


@pytest.fixture
async def jobs(server: Postgres) -> AsyncIterator[Jobs]:
    """A migrated database with the destination `shop`, its receiver, and no jobs."""
    dsn = server.create_database("faults")
    await migrate(dsn)
    async with connected(dsn) as connection, Receiver() as receiver:
        await connection.execute("INSERT INTO outbox.destination (name) VALUES ('shop')")
        yield Jobs(connection, receiver)


@pytest.fixture
async def installation(sandbox: Sandbox, server: Postgres, jobs: Jobs) -> AsyncIterator[Installation]:
    """An installation for `jobs`, with no replicas started. Fails if a replica logs a crash or the secret."""
    installation = Installation(sandbox, sandbox.path, server.dsn("faults"), fresh=True)
    installation.base_settings = SETTINGS
    installation.configure(jobs.destinations)
    yield installation
    await installation.kill_all()
    print(installation.log_tails())  # pytest shows it for a failed test
    assert not [text for text in ("_crashed", SECRET.removeprefix("whsec_")) if text in installation.log]
