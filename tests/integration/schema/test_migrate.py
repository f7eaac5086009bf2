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


async def test_a_cancelled_run_closes_its_connection(new_database: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(SQL, "migrate_settings", b"SELECT pg_sleep(60), %(lock_timeout)s::text")
    async with connected(new_database) as connection:

        async def sleeps() -> bool:
            found = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"
            return bool(await rows(connection, found))

        migrating = asyncio.create_task(migrate(new_database))
        await eventually(sleeps)
        # isinstance() would ask lazy objects of other tests for their class.
        opened = [each for each in gc.get_objects() if type(each) is Connection and not each.closed]
        opened = [each for each in opened if each.info.dbname == connection.info.dbname]
        migrating.cancel()
        await asyncio.wait([migrating])
    assert [each.closed for each in opened] == [True]


async def test_a_run_cancelled_right_after_its_login_closes_too(
    new_database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a busy event loop, psycopg yields even in calls that send nothing."""
    opened: list[Connection] = []

    async def cancelled(connection: Connection, _value: object) -> None:
        opened.append(connection)
        raise asyncio.CancelledError

    monkeypatch.setattr(psycopg.AsyncConnection, "set_read_only", cancelled)
    with pytest.raises(asyncio.CancelledError):
        await migrate(new_database)
    assert [each.closed for each in opened] == [True]


async def test_a_second_run_has_nothing_to_do(copy: str) -> None:
    assert await migrate(copy) == []


async def test_stepwise_migrations_give_the_schema_of_a_new_install(new_database: str, copy: str) -> None:
    for version in range(1, len(NAMES) + 1):
        assert await migrate(new_database, load_migrations()[:version]) == [NAMES[version - 1]]
    async with connected(new_database) as stepwise, connected(copy) as fresh:
        assert await catalog(stepwise) == await catalog(fresh)


async def test_the_owner_of_a_database_can_migrate_it(new_database: str, copy: str) -> None:
    name = new_database.rpartition("/")[2]
    async with connected(new_database) as connection:
        await connection.execute(f"CREATE ROLE own_{name} LOGIN".encode())
        await connection.execute(f"ALTER DATABASE {name} OWNER TO own_{name}".encode())
    assert await migrate(new_database.replace("postgres@", f"own_{name}@")) == NAMES
    async with connected(new_database) as owned, connected(copy) as fresh:
        assert (await catalog(owned))["constraint"] == (await catalog(fresh))["constraint"]


async def test_settings_of_the_role_do_not_affect_a_migration(new_database: str) -> None:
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


async def test_the_idle_session_with_the_migration_lock_is_kept(new_database: str) -> None:
    name = new_database.rpartition("/")[2]
    async with connected(new_database) as connection:
        await connection.execute(f"ALTER DATABASE {name} SET idle_in_transaction_session_timeout = '50ms'".encode())
    wanted = append_migration("SELECT pg_sleep(0.3);")
    assert await migrate(new_database, wanted) == [migration.name for migration in wanted]


async def test_an_index_is_built_concurrently_while_others_wait(copy: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relay.database.schema.apply, "_LOCK_TRIES", 1)
    wanted = append_migration(CONCURRENT, transactional=False)
    applied = await asyncio.gather(*(migrate(copy, wanted) for _ in range(5)))
    assert sorted(applied, key=len) == [[]] * 4 + [[wanted[-1].name]]
    async with connected(copy) as connection:
        query = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'outbox.job_topic'::regclass"
        assert await value(connection, query) is True


async def test_a_half_built_index_is_built_again(copy: str, monkeypatch: pytest.MonkeyPatch) -> None:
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


async def test_a_migration_without_its_lock_lets_producers_through(copy: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (relay.database.schema.migrate, relay.database.schema.apply):
        monkeypatch.setattr(module, "LOCK_TIMEOUT_S", 0.5)
    monkeypatch.setattr(relay.database.schema.apply, "_LOCK_TRIES", 2)
    waits = "SELECT count(*) = 1 FROM pg_locks WHERE relation = 'outbox.job'::regclass AND NOT granted"
    async with connected(copy) as report, connected(copy) as producer, connected(copy) as observer:
        await report.execute("BEGIN; SELECT count(*) FROM outbox.job")
        applying = asyncio.create_task(migrate(copy, append_migration(ALTER)))
        await eventually(lambda: value(observer, waits))
        # Queues behind the migration, which waits for the report's lock.
        await insert(producer)
        with pytest.raises(SchemaError, match=r"next: a table stayed locked for 2 tries of 0\.5 s"):
            await applying
        await report.execute("COMMIT")
        assert await value(observer, "SELECT to_regclass('outbox.extra') IS NULL")
    assert len(await migrate(copy, append_migration(ALTER))) == 1


async def test_a_migration_continues_when_its_lock_is_free(copy: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relay.database.schema.migrate, "LOCK_TIMEOUT_S", 0.1)
    waits = "SELECT count(*) = 1 FROM pg_locks WHERE relation = 'outbox.job'::regclass AND NOT granted"
    async with connected(copy) as report, connected(copy) as observer:
        await report.execute("BEGIN; SELECT count(*) FROM outbox.job")
        applying = asyncio.create_task(migrate(copy, append_migration(ALTER)))
        await eventually(lambda: value(observer, waits))
        await report.execute("COMMIT")
        assert len(await applying) == 1


async def test_a_broken_migration_is_named_and_rolled_back(new_database: str) -> None:
    with pytest.raises(SchemaError, match=f"{len(NAMES) + 1:04}_broken: division by zero"):
        await migrate(new_database, append_migration("CREATE TABLE outbox.half (); SELECT 1 / 0;", name="broken"))
    async with connected(new_database) as connection:
        assert await value(connection, "SELECT to_regclass('outbox.half') IS NULL")
        assert await value(connection, "SELECT max(version) FROM outbox.migration") == len(NAMES)
    assert (await compare_schema_version(new_database)).status == "same"


async def test_a_lost_connection_is_not_reported_as_a_broken_migration(copy: str) -> None:
    lost = "CREATE TABLE outbox.half (); SELECT pg_terminate_backend(pg_backend_pid());"
    with pytest.raises(DatabaseUnavailableError, match="next"):
        await migrate(copy, append_migration(lost))
    assert len(await migrate(copy, append_migration("CREATE TABLE outbox.half ();"))) == 1


async def test_the_error_of_an_unreachable_database_has_no_password(unused_port: int) -> None:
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
async def test_the_error_of_a_malformed_dsn_does_not_quote_it(dsn: str) -> None:
    for verb in (migrate, compare_schema_version):
        with pytest.raises(DatabaseUnavailableError) as refused:
            await verb(dsn)
        assert "ter2" not in str(refused.value)


async def test_a_database_with_encoding_sql_ascii_is_refused(postgres: Postgres) -> None:
    with psycopg.connect(postgres.dsn(), autocommit=True) as connection:
        connection.execute("DROP DATABASE IF EXISTS ascii")
        connection.execute("CREATE DATABASE ascii TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'")
    with pytest.raises(SchemaError, match="SQL_ASCII"):
        await migrate(postgres.dsn("ascii"))
