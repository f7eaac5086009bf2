"""Fixtures for the Citus tests. Each test gets its own servers, because roles are server-wide."""

import asyncio
import os
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import psycopg
import pytest

from relay.local.sandbox import Sandbox
from tests.support.installation import Installation
from tests.support.postgres import Postgres
from tests.system.citus.cluster import OPTIONS, Cluster


def pytest_itemcollected(item: pytest.Item) -> None:
    """Raises the timeout of each test in this directory, because each test starts three servers."""
    item.add_marker(pytest.mark.timeout(600))


@pytest.fixture(scope="session")
def _originals() -> Iterator[list[Postgres]]:
    """Three stopped servers with the Citus extension.

    Each is initialized separately, because Citus would treat copies of one server as the same node.
    """
    if not (folder := os.environ.get("RELAY_TEST_CITUS")):
        pytest.skip("needs a PostgreSQL with the extension citus: set RELAY_TEST_CITUS to the folder of its programs")
    with Sandbox() as one, Sandbox() as two, Sandbox() as three:
        originals = [Postgres(each, binaries=Path(folder), options=OPTIONS) for each in (one, two, three)]
        for each in originals:
            with each, psycopg.connect(each.dsn(), autocommit=True) as connection:
                connection.execute("CREATE EXTENSION citus")
        yield originals


@pytest.fixture
async def servers(_originals: list[Postgres], sandbox: Sandbox, tmp_path: Path) -> AsyncIterator[Cluster]:
    """Three running servers that have not been joined into a cluster yet."""
    with Sandbox() as one, Sandbox() as two, Sandbox() as three:
        servers = []
        for own, original in zip((one, two, three), _originals, strict=True):
            server = Postgres(own, binaries=original.binaries, options=OPTIONS, tcp=True)
            await asyncio.to_thread(subprocess.run, ["cp", "-a", original.data_dir, server.data_dir], check=True)
            await asyncio.to_thread(server.start)
            servers.append(server)
        installation = Installation(sandbox, tmp_path, servers[0].dsn())
        yield Cluster(servers, installation)
        await installation.close()


@pytest.fixture
async def cluster(servers: Cluster) -> Cluster:
    """A coordinator and two workers, without an outbox."""
    await servers.form()
    return servers
