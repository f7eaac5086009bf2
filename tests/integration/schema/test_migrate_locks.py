"""Migrations take their locks so that no producer fails, and they accept what earlier schemas have stored."""

import asyncio

import psycopg
import pytest

from relay.database.schema.migrate import compare_schema_version, migrate
from relay.database.schema.migration import load_migrations
from relay.database.schema.upgrade import build_script, tables_to_lock
from tests.integration.schema.extra_migrations import NAMES, append_migration
from tests.integration.schema.migrating import each_migration_method
from tests.support.queries import column, rows, value
from tests.support.schema.rows import connected, insert, subscribe
from tests.support.waiting import eventually

TABLES = "SELECT relname FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r'"
CLOSED_TO_WRITERS = """
SELECT c.relname FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
 WHERE l.pid = pg_backend_pid()
   AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
"""
CLOSED_TO_ALL = f"{CLOSED_TO_WRITERS} AND l.mode = 'AccessExclusiveLock'"
WAITS_FOR = "SELECT count(*) > 0 FROM pg_locks WHERE relation = %s::regclass AND NOT granted"


LOCK_TIMEOUT = "SELECT set_config('lock_timeout', %s, false)"
patient_and_timed = pytest.mark.parametrize("lock_timeout", ["30s", pytest.param("1s", marks=pytest.mark.timed)])


async def test_every_table_that_a_migration_closes_to_writers_is_locked_in_advance(new_database):
    await migrate(new_database, load_migrations()[:1])
    async with connected(new_database) as connection:
        for migration in load_migrations()[1:]:
            existing = set(await column(connection, TABLES))
            async with connection.transaction():
                await connection.execute(migration.sql)
                locked = [set(await column(connection, each)) & existing for each in (CLOSED_TO_WRITERS, CLOSED_TO_ALL)]
            assert [each & existing for each in tables_to_lock([migration])] == locked, migration.name


@each_migration_method
@patient_and_timed
async def test_an_open_producer_inserts_again_while_the_migration_waits(new_database, upgrade, lock_timeout):
    # The next migration alters the sequence that every INSERT reads, and then the table.
    await migrate(new_database, load_migrations()[: NAMES.index("0012_idle")])
    async with connected(new_database) as producer, connected(new_database) as other:
        await subscribe(other, "shop", "*")
        async with producer.transaction():
            await insert(producer, destination=None, topic="nobody", run_at="2222-02-02")
            migrating = asyncio.create_task(upgrade(new_database))
            await eventually(lambda: value(other, WAITS_FOR, "outbox.job"))
            await insert(producer, destination=None)
            await other.execute(LOCK_TIMEOUT, [lock_timeout])
            await insert(other, destination=None)
        await migrating
        assert await column(other, "SELECT status FROM outbox.job") == ["pending"] * 3


@patient_and_timed
async def test_a_migration_that_waits_for_the_destinations_leaves_no_job_unrouted(copy, lock_timeout):
    async with connected(copy) as report, connected(copy) as producer:
        await subscribe(producer, "shop", "*")
        await producer.execute(LOCK_TIMEOUT, [lock_timeout])
        async with report.transaction():
            await report.execute("TABLE outbox.destination")
            alter = append_migration("ALTER TABLE outbox.destination ADD COLUMN note text;")
            migrating = asyncio.create_task(migrate(copy, alter))
            for _ in range(3):
                await eventually(lambda: value(report, WAITS_FOR, "outbox.destination"))
                await insert(producer, destination=None)
        await migrating
        assert await column(producer, "SELECT status FROM outbox.job") == ["pending"] * 3


async def test_the_script_gives_up_after_the_lock_timeout_of_its_session(new_database):
    await migrate(new_database, load_migrations()[:9])
    async with connected(new_database) as report, connected(new_database) as tool, report.transaction():
        await report.execute("TABLE outbox.job")
        await tool.execute("SET lock_timeout = '500ms'")
        with pytest.raises(psycopg.errors.LockNotAvailable, match=r"outbox\.job stayed in use for 500ms"):
            await tool.execute(build_script(9).encode())


@each_migration_method
async def test_a_job_that_was_parked_for_ever_stays_parked(new_database, upgrade):
    await migrate(new_database, load_migrations()[:9])
    async with connected(new_database) as connection:
        parked, odd, plain = [await insert(connection) for _ in range(3)]
        await connection.execute("UPDATE outbox.job SET claims = 1, run_at = 'infinity' WHERE id = %s", [parked])
        await connection.execute("UPDATE outbox.job SET created_at = '-infinity' WHERE id = %s", [odd])
        times = "SELECT id, run_at::date::text, created_at::date::text, scheduled_at FROM outbox.job ORDER BY id"
        await connection.execute("SET timezone = 'UTC'")
        today = (await rows(connection, times))[2][1]
        await upgrade(new_database)
        assert await rows(connection, times) == [
            (parked, "9999-01-01", today, None),
            (odd, today, "1970-01-01", None),
            (plain, today, today, None),
        ]
    assert (await compare_schema_version(new_database)).status == "same"


async def test_the_command_names_the_jobs_whose_times_it_replaces(new_database):
    await migrate(new_database, load_migrations()[:9])
    async with connected(new_database) as connection:
        await insert(connection)
        await connection.execute("UPDATE outbox.job SET claims = 1, run_at = 'infinity'")
    told = []
    await migrate(new_database, report=told.append)
    assert told[0] == "replaced infinity by 9999-01-01 and -infinity by 1970-01-01 in 1 job: 1"


async def test_a_topic_of_schema_9_is_accepted_between_any_two_migrations(new_database):
    await migrate(new_database, load_migrations()[:9])
    async with connected(new_database) as connection:
        await subscribe(connection, "shop", "*")
        # The run ends at the migration after the one that reserved all of `relay.`.
        await connection.execute("ALTER TABLE outbox.migration ADD CHECK (version < 22)")
        with pytest.raises(Exception, match="0022_failing"):
            await migrate(new_database)
        await connection.execute("SET ROLE schema_producer")
        await insert(connection, destination=None, topic="relay.switched")
        await connection.execute("RESET ROLE")
        assert await column(connection, "SELECT destination FROM outbox.job") == ["shop"]
