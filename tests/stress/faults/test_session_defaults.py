"""The relay works despite unfavorable session defaults on its role, and unusual database encodings."""

import asyncio

import pytest
from psycopg import AsyncConnection

from relay.database.schema.migrate import migrate
from relay.errors import RelayError
from relay.local.sandbox import Sandbox
from tests.stress.faults.traffic import DATABASE_RECOVERY_S, Traffic, start_traffic
from tests.support.databases import connected
from tests.support.postgres import Postgres
from tests.support.postgres_versions import ONLY_STANDARD_STRINGS

pytestmark = [pytest.mark.timed, pytest.mark.timeout(300)]

# Other tests run individual statements with such defaults. These tests run the whole relay, including its listener and
# commands.
HOSTILE = {
    "TimeZone": "Pacific/Chatham",
    "DateStyle": "SQL, DMY",
    "IntervalStyle": "sql_standard",
    "search_path": "nowhere",
    "client_encoding": "LATIN1",
    "default_transaction_isolation": "serializable",
    "default_transaction_read_only": "on",
    "default_transaction_deferrable": "on",
    "statement_timeout": "200ms",
    "lock_timeout": "1ms",
    "idle_in_transaction_session_timeout": "100ms",
    "bytea_output": "escape",
    "extra_float_digits": "-15",
    "transform_null_equals": "on",
}
OLD_STRINGS = {"standard_conforming_strings": "off", "escape_string_warning": "off"}


async def test_relay_works_with_unfavorable_role_defaults(sandbox: Sandbox, server: Postgres, report) -> None:
    async with connected(server.dsn()) as connection:
        defaults = HOSTILE | (OLD_STRINGS if connection.info.server_version < ONLY_STANDARD_STRINGS else {})
    async with start_traffic(sandbox, server, server.create_database("faults"), defaults=defaults) as traffic:
        await traffic.flows(300)
        await locked_for_a_second(traffic)
        # With the role's own timeouts, every statement that hit the lock would have timed out.
        assert traffic.installation.logged("database_away") == []
        report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
        report(await traffic.verify())


async def locked_for_a_second(traffic: Traffic) -> None:
    """Locks the job table for longer than the role's statement timeout, but shorter than the relay's."""
    async with await AsyncConnection.connect(traffic.dsn) as connection:
        await connection.execute(b"LOCK TABLE outbox.job IN ACCESS EXCLUSIVE MODE")
        await asyncio.sleep(1)


@pytest.mark.long
async def test_relay_works_in_a_latin1_database(sandbox: Sandbox, server: Postgres, report) -> None:
    async with start_traffic(sandbox, server, await encoded(server, "LATIN1")) as traffic:
        await traffic.flows(300)
        report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
        report(await traffic.verify())


async def test_migrate_rejects_a_sql_ascii_database_and_creates_nothing(server: Postgres) -> None:
    dsn = await encoded(server, "SQL_ASCII")
    with pytest.raises(RelayError, match="SQL_ASCII"):
        await migrate(dsn)
    async with await AsyncConnection.connect(dsn) as connection:
        schemas = await connection.execute(b"SELECT count(*) FROM pg_namespace WHERE nspname = 'outbox'")
        assert await schemas.fetchone() == (0,)


async def encoded(server: Postgres, encoding: str) -> str:
    """Creates an empty database with this encoding and returns its DSN."""
    async with await AsyncConnection.connect(server.dsn(), autocommit=True) as connection:
        await connection.execute(f"CREATE DATABASE faults TEMPLATE template0 ENCODING '{encoding}' LOCALE 'C'".encode())
    return server.dsn("faults")
