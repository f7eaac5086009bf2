"""Behind a pooler, the role's `transaction_timeout` is already running when the relay applies its own settings."""

import pytest

from relay.database.connection.pool import settings_statement
from tests.support.queries import rows


async def test_transaction_timeout_set_by_the_relay_overrides_one_that_is_already_running(connection):
    if connection.info.server_version < 170_000:
        pytest.skip("transaction_timeout needs PostgreSQL 17")
    await connection.execute("SET transaction_timeout = '1s'")
    async with connection.transaction():
        await connection.execute(*settings_statement(30, local=True))
        assert await rows(connection, "SELECT 1 FROM pg_sleep(1.2)") == [(1,)]
