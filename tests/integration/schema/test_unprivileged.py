"""The steps of a migration say what to do if the user may not take them."""

from collections.abc import AsyncIterator

import pytest

from relay.database.connection.pooler_detection import is_shared
from relay.database.schema.endpoints import set_up_endpoints
from relay.database.schema.migrator import MigrationConnection
from relay.errors import DatabaseUnavailableError, SchemaError
from tests.support.queries import Connection


def migrator(connection: Connection) -> MigrationConnection:
    return MigrationConnection(connection, 3, lambda: is_shared(connection, connection.info.dsn, 5))


@pytest.fixture
async def stranger(several) -> AsyncIterator[Connection]:
    """A session of the role that delivers, in a database without the indexes for endpoints."""
    async with await Connection.connect(several("own")["own"], autocommit=True) as connection:
        await connection.execute("SET SESSION AUTHORIZATION outbox_relay")
        yield connection


async def test_a_user_who_may_not_act_as_the_owner_is_told_its_name(stranger: Connection) -> None:
    with pytest.raises(DatabaseUnavailableError, match='run `relay migrate` as "postgres"'):
        async with migrator(stranger).transaction(role="postgres"):
            pass


async def test_only_the_owner_builds_the_indexes_for_endpoints(stranger: Connection) -> None:
    with pytest.raises(SchemaError, match=r"only the owner of outbox\.job can build the indexes"):
        await set_up_endpoints(migrator(stranger), lambda _: None, one_login=False)


async def test_a_user_who_may_not_create_the_role_for_endpoints_is_told_so_and_goes_on(with_indexes: str) -> None:
    told: list[str] = []
    async with (
        await Connection.connect(with_indexes, autocommit=True) as connection,
        connection.transaction(force_rollback=True),
    ):
        await connection.execute("ALTER ROLE outbox_endpoints RENAME TO hidden; SET LOCAL ROLE outbox_relay")
        await set_up_endpoints(migrator(connection), told.append, one_login=False)
    assert ["CREATE ROLE outbox_endpoints NOLOGIN" in each for each in told] == [True]
