"""A replica with several databases, which may sleep, and a second PostgreSQL."""

import pytest

from relay.database.schema.migrate import migrate
from tests.support.database_list import control  # noqa: F401 - a fixture
from tests.support.environment import MAJOR, OPTIONS, new_sandbox
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.system.sleep.sleepers import proxy, sleepers  # noqa: F401 - fixtures


@pytest.fixture(scope="module")
async def own(template):
    """A server of 100 connections that no other test uses. It also has a database with the name `template`."""
    options = {**OPTIONS, "max_connections": "100", "superuser_reserved_connections": "0"}
    with new_sandbox() as sandbox, Postgres(sandbox, binaries=binaries(MAJOR), options=options, tcp=True) as postgres:
        await migrate(postgres.create_database(template))
        yield postgres
