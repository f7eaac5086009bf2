"""`relay migrate` creates and updates the schema."""

import asyncio
import gc

import psycopg
import pytest

import relay.database.schema.apply
import relay.database.schema.migrate
from relay.database.connection.login import Connection
from relay.database.schema.migrate import compare_schema_version, migrate
from relay.database.schema.migration import load_migrations
from relay.database.statements import SQL
from relay.errors import DatabaseUnavailableError, SchemaError
from tests.integration.schema.catalog import catalog
from tests.integration.schema.extra_migrations import NAMES, append_migration
from tests.integration.schema.migrating import CONCURRENT
from tests.support.postgres import Postgres
from tests.support.queries import rows, value
from tests.support.schema.rows import connected, insert
from tests.support.waiting import WAIT_TIMEOUT_S, eventually


async def test_twenty_concurrent_runs_apply_each_migration_once(new_database: str) -> None:
    applied = await asyncio.gather(*(migrate(new_database, connect_timeout_s=WAIT_TIMEOUT_S) for _ in range(20)))
    assert sorted(applied, key=len) == [[]] * 19 + [NAMES]
    async with connected(new_database) as connection:
        assert await rows(connection, "SELECT name FROM outbox.migration ORDER BY version") == [(n,) for n in NAMES]


async def test_canceled_migrate_closes_its_connection(new_database: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(SQL, "migrate_settings", b"SELECT pg_sleep(60), %(lock_timeout)s::text")
    async with connected(new_database) as connection:

        async def sleeps() -> bool:
            found = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"
            return bool(await rows(connection, found))

        migrating = asyncio.create_task(migrate(new_database))
        await eventually(sleeps)
        # Use type(), because isinstance() would read `__class__` and so evaluate lazy objects left by other tests.
        opened = [each for each in gc.get_objects() if type(each) is Connection and not each.closed]
        opened = [each for each in opened if each.info.dbname == connection.info.dbname]
        migrating.cancel()
        await asyncio.wait([migrating])
    assert [each.closed for each in opened] == [True]


async def test_migrate_canceled_immediately_after_login_closes_its_connection(
    new_database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a busy event loop, psycopg yields even in calls that do no I/O, so cancellation can happen there."""
    opened: list[Connection] = []

    async def cancelled(connection: Connection, _value: object) -> None:
        opened.append(connection)
        raise asyncio.CancelledError

    monkeypatch.setattr(psycopg.AsyncConnection, "set_read_only", cancelled)
    with pytest.raises(asyncio.CancelledError):
        await migrate(new_database)
    assert [each.closed for each in opened] == [True]


async def test_second_migrate_applies_nothing(copy: str) -> None:
    assert await migrate(copy) == []


@pytest.mark.long
async def test_applying_migrations_one_at_a_time_builds_the_same_schema_as_a_fresh_install(
    new_database: str, copy: str
) -> None:
    for version in range(1, len(NAMES) + 1):
        assert await migrate(new_database, load_migrations()[:version]) == [NAMES[version - 1]]
    async with connected(new_database) as stepwise, connected(copy) as fresh:
        # Only a new installation is compressed automatically.
        await stepwise.execute(SQL["compression_enable"])
        assert await catalog(stepwise) == await catalog(fresh)


@pytest.mark.long
async def test_database_owner_can_migrate_without_being_a_superuser(new_database: str, copy: str) -> None:
    name = new_database.rpartition("/")[2]
    async with connected(new_database) as connection:
        await connection.execute(f"CREATE ROLE own_{name} LOGIN".encode())
        await connection.execute(f"ALTER DATABASE {name} OWNER TO own_{name}".encode())
    assert await migrate(new_database.replace("postgres@", f"own_{name}@"), roles=True) == NAMES
    async with connected(new_database) as owned, connected(copy) as fresh:
        assert (await catalog(owned))["constraint"] == (await catalog(fresh))["constraint"]


async def test_database_default_settings_do_not_affect_migrations(new_database: str) -> None:
    name = new_database.rpartition("/")[2]
    async with connected(new_database) as connection:
        for setting in (
            "search_path = public",
            "statement_timeout = '200ms'",
            "default_transaction_isolation = 'serializable'",
            "client_min_messages = 'error'",
        ):
            await connection.execute(f"ALTER DATABASE {name} SET {setting}".encode())
    wanted = append_migration("SELECT pg_sleep(0.3);")
    assert await migrate(new_database, wanted) == [migration.name for migration in wanted]


async def test_idle_in_transaction_timeout_does_not_end_the_session_holding_the_migration_lock(
    new_database: str,
) -> None:
    name = new_database.rpartition("/")[2]
    async with connected(new_database) as connection:
        await connection.execute(f"ALTER DATABASE {name} SET idle_in_transaction_session_timeout = '50ms'".encode())
    wanted = append_migration("SELECT pg_sleep(0.3);")
    assert await migrate(new_database, wanted) == [migration.name for migration in wanted]


async def test_create_index_concurrently_succeeds_while_other_migrate_runs_wait(
    copy: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(relay.database.schema.apply, "_LOCK_TRIES", 1)
    wanted = append_migration(CONCURRENT, transactional=False)
    applied = await asyncio.gather(*(migrate(copy, wanted) for _ in range(5)))
    assert sorted(applied, key=len) == [[]] * 4 + [[wanted[-1].name]]
    async with connected(copy) as connection:
        query = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'outbox.job_topic'::regclass"
        assert await value(connection, query) is True


async def test_concurrent_index_build_blocked_by_an_old_snapshot_ends_with_a_valid_index(
    copy: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(relay.database.schema.migrate, "LOCK_TIMEOUT_S", 0.2)
    invalid = "SELECT count(*) = 1 FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid"
    invalid += " WHERE c.relname = 'job_topic' AND NOT i.indisvalid"
    async with connected(copy) as reader, connected(copy) as observer:
        await reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM outbox.job")
        building = asyncio.create_task(migrate(copy, append_migration(CONCURRENT, transactional=False)))
        await eventually(lambda: value(observer, invalid))
        await reader.execute("ROLLBACK")
        assert len(await building) == 1
        assert await value(observer, invalid) is False
        assert await value(observer, "SELECT to_regclass('outbox.job_topic') IS NOT NULL")


ALTER = "CREATE TABLE outbox.extra (); ALTER TABLE outbox.job ADD COLUMN note text;"


@pytest.mark.long
async def test_migration_waiting_for_a_table_lock_times_out_so_producers_can_continue(
    copy: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (relay.database.schema.migrate, relay.database.schema.apply):
        monkeypatch.setattr(module, "LOCK_TIMEOUT_S", 0.5)
    monkeypatch.setattr(relay.database.schema.apply, "_LOCK_TRIES", 2)
    waits = "SELECT count(*) = 1 FROM pg_locks WHERE relation = 'outbox.job'::regclass AND NOT granted"
    async with connected(copy) as report, connected(copy) as producer, connected(copy) as observer:
        await report.execute("BEGIN; SELECT count(*) FROM outbox.job")
        applying = asyncio.create_task(migrate(copy, append_migration(ALTER)))
        await eventually(lambda: value(observer, waits))
        # This INSERT queues behind the migration, which is waiting for the lock that `report` holds.
        await insert(producer)
        with pytest.raises(SchemaError, match=r"next: a table stayed locked for 2 tries of 0\.5 s"):
            await applying
        await report.execute("COMMIT")
        assert await value(observer, "SELECT to_regclass('outbox.extra') IS NULL")
    assert len(await migrate(copy, append_migration(ALTER))) == 1


async def test_blocked_migration_continues_after_the_lock_is_released(
    copy: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(relay.database.schema.migrate, "LOCK_TIMEOUT_S", 0.1)
    waits = "SELECT count(*) = 1 FROM pg_locks WHERE relation = 'outbox.job'::regclass AND NOT granted"
    async with connected(copy) as report, connected(copy) as observer:
        await report.execute("BEGIN; SELECT count(*) FROM outbox.job")
        applying = asyncio.create_task(migrate(copy, append_migration(ALTER)))
        await eventually(lambda: value(observer, waits))
        await report.execute("COMMIT")
        assert len(await applying) == 1


async def test_failing_migration_is_rolled_back_and_named_in_the_error(new_database: str) -> None:
    await migrate(new_database)
    with pytest.raises(SchemaError, match=f"^{len(NAMES) + 1:04}_broken: division by zero"):
        await migrate(new_database, append_migration("CREATE TABLE outbox.half (); SELECT 1 / 0;", name="broken"))
    async with connected(new_database) as connection:
        assert await value(connection, "SELECT to_regclass('outbox.half') IS NULL")
        assert await value(connection, "SELECT max(version) FROM outbox.migration") == len(NAMES)
    assert (await compare_schema_version(new_database)).status == "same"


async def test_lost_connection_is_reported_as_database_unavailable_not_as_a_schema_error(copy: str) -> None:
    lost = "CREATE TABLE outbox.half (); SELECT pg_terminate_backend(pg_backend_pid());"
    with pytest.raises(DatabaseUnavailableError, match="next"):
        await migrate(copy, append_migration(lost))
    assert len(await migrate(copy, append_migration("CREATE TABLE outbox.half ();"))) == 1


async def test_unreachable_database_error_does_not_leak_the_password(unused_port: int) -> None:
    with pytest.raises(DatabaseUnavailableError) as refused:
        await migrate(f"postgresql://relay:hunter2@127.0.0.1:{unused_port}/app")
    assert f"port {unused_port}" in str(refused.value)
    assert "hunter2" not in str(refused.value)


@pytest.mark.parametrize(
    "dsn",
    [
        "postgresql://relay:hun%zzter2@127.0.0.1/app",
        "host=127.0.0.1 user=relay password=two hunter2",
        "host=127.0.0.1 user=relay password='hunter2",
        "hunter2",
    ],
)
async def test_malformed_dsn_error_does_not_leak_the_password(dsn: str) -> None:
    for verb in (migrate, compare_schema_version):
        with pytest.raises(DatabaseUnavailableError) as refused:
            await verb(dsn)
        assert "ter2" not in str(refused.value)


async def test_database_with_sql_ascii_encoding_is_rejected(postgres: Postgres) -> None:
    with psycopg.connect(postgres.dsn(), autocommit=True) as connection:
        connection.execute("DROP DATABASE IF EXISTS ascii")
        connection.execute("CREATE DATABASE ascii TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'")
    with pytest.raises(SchemaError, match="SQL_ASCII"):
        await migrate(postgres.dsn("ascii"))
