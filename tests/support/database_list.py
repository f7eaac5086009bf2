"""A control database whose table lists the databases to serve, for `databases.listed`."""

from collections.abc import Callable

import pytest

from tests.support.databases import dbname, run

QUERY = "SELECT name, dbname FROM tenants ORDER BY place"


class ControlDatabase:
    """The database whose `tenants` table lists the databases to serve."""

    def __init__(self, dsn: str) -> None:
        self.dsn = dsn
        self.section = {"listed": {"dsn": dsn, "query": QUERY, "every_s": 0.1}}

    async def create(self) -> None:
        await run(self.dsn, "CREATE TABLE tenants (place serial, name text, dbname text, host text)")

    async def add(self, name: str, dsn: str) -> None:
        await run(self.dsn, "INSERT INTO tenants (name, dbname) VALUES (%s, %s)", name, dbname(dsn))

    async def remove(self, name: str) -> None:
        await run(self.dsn, "DELETE FROM tenants WHERE name = %s", name)


@pytest.fixture
async def control(several: Callable[..., dict[str, str]]) -> ControlDatabase:
    """A new control database with an empty `tenants` table."""
    control = ControlDatabase(several("control")["control"])
    await control.create()
    return control
