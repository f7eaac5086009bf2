"""Fixtures for a replica with several databases, which may sleep, and for a second PostgreSQL server."""

import pytest

from relay.database.schema.migrate import migrate
from tests.support.database_list import control  # noqa: F401 - a fixture
from tests.support.environment import MAJOR, OPTIONS, new_sandbox
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.system.sleep.sleepers import proxy, sleepers  # noqa: F401 - fixtures


@pytest.fixture(scope="module")
async def dedicated_server(template):
    """A dedicated server with `max_connections = 100`, and a migrated database named like the `template` fixture."""
    options = {**OPTIONS, "max_connections": "100", "superuser_reserved_connections": "0"}
    with (
        new_sandbox() as sandbox,
        Postgres(sandbox, binaries=binaries(MAJOR), options=options, tcp=True, quick_sessions=True) as postgres,
    ):
        await migrate(postgres.create_database(template))
        yield postgres
