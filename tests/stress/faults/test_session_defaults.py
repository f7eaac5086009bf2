"""Defaults that mean us ill, of the role and of the database."""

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

# Other tests run each statement under such a role. These run the whole relay, its listener and its verbs.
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


async def test_everything_works_with_hostile_defaults_of_the_role(sandbox: Sandbox, server: Postgres, report) -> None:
    async with connected(server.dsn()) as connection:
        defaults = HOSTILE | (OLD_STRINGS if connection.info.server_version < ONLY_STANDARD_STRINGS else {})
    async with start_traffic(sandbox, server, server.create_database("faults"), defaults=defaults) as traffic:
        await traffic.flows(300)
        await locked_for_a_second(traffic)
        # By the role's own limits, each statement that met the lock would have failed for want of time.
        assert traffic.installation.logged("database_away") == []
        report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
        report(await traffic.judged())


async def locked_for_a_second(traffic: Traffic) -> None:
    """For longer than the role's limit on a statement, and shorter than the relay's."""
    async with await AsyncConnection.connect(traffic.dsn) as connection:
        await connection.execute(b"LOCK TABLE outbox.job IN ACCESS EXCLUSIVE MODE")
        await asyncio.sleep(1)


@pytest.mark.long
async def test_everything_works_in_a_database_in_latin1(sandbox: Sandbox, server: Postgres, report) -> None:
    async with start_traffic(sandbox, server, await encoded(server, "LATIN1")) as traffic:
        await traffic.flows(300)
        report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
        report(await traffic.judged())


async def test_a_database_in_sql_ascii_is_refused_and_stays_empty(server: Postgres) -> None:
    dsn = await encoded(server, "SQL_ASCII")
    with pytest.raises(RelayError, match="SQL_ASCII"):
        await migrate(dsn)
    async with await AsyncConnection.connect(dsn) as connection:
        schemas = await connection.execute(b"SELECT count(*) FROM pg_namespace WHERE nspname = 'outbox'")
        assert await schemas.fetchone() == (0,)


async def encoded(server: Postgres, encoding: str) -> str:
    """An empty database in this encoding; its DSN."""
    async with await AsyncConnection.connect(server.dsn(), autocommit=True) as connection:
        await connection.execute(f"CREATE DATABASE faults TEMPLATE template0 ENCODING '{encoding}' LOCALE 'C'".encode())
    return server.dsn("faults")
