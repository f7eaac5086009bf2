"""Detecting a database that is read-only by default, and renewing a pool's connections."""

import pytest
from psycopg.conninfo import make_conninfo

from relay.database.connection.pool import Database
from tests.support.databases import connected


async def is_read_only(pool: Database) -> bool:
    [row] = await pool.fetch("read_only", {})
    return row.read_only


async def alter(dsn: str, target: str, value: str) -> None:
    async with connected(dsn) as admin:
        await admin.execute("SET default_transaction_read_only = off")
        await admin.execute(f"ALTER {target} {admin.info.dbname} SET default_transaction_read_only = {value}".encode())


@pytest.mark.parametrize(("value", "expected"), [("on", True), ("'T'", True), ("off", False)])
async def test_open_connection_detects_a_changed_read_only_default_of_the_database(new_database, value, expected):
    async with Database(new_database, name="test", pool_size=1) as pool:
        assert not await is_read_only(pool)
        await alter(new_database, "DATABASE", value)
        assert await is_read_only(pool) is expected


async def test_read_only_default_of_a_role_is_ignored(new_database):
    await alter(new_database, "ROLE CURRENT_USER IN DATABASE", "on")
    async with Database(new_database, name="test") as pool:
        assert not await is_read_only(pool)


async def test_read_only_default_in_the_connection_string_is_ignored_and_overridden(database):
    dsn = make_conninfo(database, options="-c default_transaction_read_only=on")
    async with Database(dsn, name="test", pool_size=1) as pool:
        assert not await is_read_only(pool)
        await pool.fetch("leave", {"name": "nobody"})


async def test_recycling_the_pool_replaces_idle_and_busy_connections_but_aborts_no_transaction(database):
    async with Database(database, name="test", pool_size=2) as pool:
        async with pool.transaction() as busy:
            before = await pool.fetch("session", {})
            pool.recycle()
            before += await busy.fetch("session", {})
        async with pool.transaction() as busy:
            after = await pool.fetch("session", {}) + await busy.fetch("session", {})
    assert len({pid for pid, _ in before + after}) == 4
