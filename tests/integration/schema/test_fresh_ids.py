"""New job ids exceed every earlier id after a restore, a failover or a logical switchover, without a command."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.database.schema.upgrade import build_script
from relay.errors import SchemaError
from tests.integration.schema.migrating import each_migration_method, psql, relay
from tests.support.moves import move_jobs
from tests.support.postgres import Postgres
from tests.support.queries import Connection, column, until, value
from tests.support.schema.dump_restore import dump, restore
from tests.support.schema.rows import connected, insert
from tests.support.standby import fail_over, replication_pair

BEFORE_FRESH_IDS = load_migrations()[:77]
CLOCK_ID = "SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint"
DATA = ("--data-only", "--exclude-table=outbox.migration")
MARGIN = 1_000_000
NARROW_REFERENCE = "CREATE TABLE receipt (job_id integer REFERENCES outbox.job ON UPDATE CASCADE)"


@pytest.fixture
def empty(postgres: Postgres, _numbers: Iterator[int]) -> str:
    """The DSN of a database without an outbox."""
    return postgres.create_database(f"empty_{next(_numbers)}")


@pytest.fixture
async def owner(copy: str) -> AsyncIterator[Connection]:
    """A connection to an outbox that no other test uses."""
    async with connected(copy) as connection:
        yield connection


async def simulate_restart(connection: Connection) -> int:
    """Makes the stamp out of date, as a server start does. Returns the clock value that new ids must reach."""
    await connection.execute("SELECT setval('outbox.job_id_stamp', 1)")
    return int(await value(connection, CLOCK_ID))


async def next_id(dsn: str) -> int:
    async with connected(dsn) as connection:
        return await insert(connection)


async def replicate(connection: Connection, job_id: int) -> None:
    """Stores a job as logical replication does: in the replica role, and with an earlier transaction's times."""
    sent_at = await value(connection, "SELECT now()")
    async with connection.transaction():
        await connection.execute("SET LOCAL session_replication_role = replica")
        await connection.execute(
            "INSERT INTO outbox.job (id, created_at, run_at, destination, topic, payload) OVERRIDING SYSTEM VALUE"
            " VALUES (%s, %s, %s, 'shop', 't', '{}')",
            [job_id, sent_at, sent_at],
        )


# Installing and upgrading


async def test_new_outbox_starts_at_the_clock(empty: str) -> None:
    await migrate(empty)
    async with connected(empty) as connection:
        assert await value(connection, CLOCK_ID) < await insert(connection) <= await value(connection, CLOCK_ID)


async def test_new_outbox_from_the_exported_script_starts_at_the_clock(empty: str) -> None:
    assert psql(empty, build_script()).returncode == 0
    async with connected(empty) as connection:
        assert await value(connection, CLOCK_ID) < await insert(connection)


async def test_ids_start_at_the_clock_after_truncate_restart_identity(connection: Connection) -> None:
    await insert(connection)
    await connection.execute("TRUNCATE outbox.job RESTART IDENTITY")
    assert await value(connection, CLOCK_ID) < await insert(connection)


@each_migration_method
async def test_upgrade_advances_ids_because_the_database_may_be_a_restored_one(empty: str, upgrade) -> None:
    await migrate(empty, BEFORE_FRESH_IDS)
    async with connected(empty) as connection:
        assert await insert(connection) == 1
        await upgrade(empty)
        assert await value(connection, CLOCK_ID) < await insert(connection) < 2**53


@each_migration_method
async def test_upgrade_keeps_a_current_stamp(empty: str, upgrade) -> None:
    await migrate(empty, load_migrations()[:90])
    last_id = await next_id(empty)
    await upgrade(empty)
    assert await next_id(empty) == last_id + 1


async def test_upgrade_stops_until_an_integer_foreign_key_is_widened(empty: str) -> None:
    await migrate(empty, BEFORE_FRESH_IDS)
    assert psql(empty, NARROW_REFERENCE).returncode == 0
    with pytest.raises(SchemaError, match=r"run ALTER TABLE (public\.)?receipt ALTER job_id TYPE bigint, and migrate"):
        await migrate(empty)
    assert await next_id(empty) == 1
    assert psql(empty, "ALTER TABLE receipt ALTER job_id TYPE bigint").returncode == 0
    assert "0078_fresh_ids" in await migrate(empty)


async def test_check_reports_an_integer_foreign_key_before_the_first_job(copy: str, owner: Connection) -> None:
    await owner.execute(NARROW_REFERENCE)
    assert "receipt ALTER job_id TYPE bigint" in relay(copy, "check").stdout


# Restores and failovers


@pytest.mark.long
@pytest.mark.parametrize(
    ("dumped", "restored"),
    [((), ()), (("--schema-only",), ()), (DATA, ()), (DATA, ("--disable-triggers", "--data-only", "--jobs=3"))],
    ids=["full", "schema only", "data only", "data only, triggers disabled"],
)
async def test_ids_are_not_reused_after_a_restore_into_another_database(
    postgres: Postgres, copy: str, empty: str, tmp_path: Path, dumped: tuple[str, ...], restored: tuple[str, ...]
) -> None:
    await next_id(copy)
    dump(postgres, copy, tmp_path / "dump", *dumped)
    lost = await next_id(copy)
    if dumped == DATA:
        await migrate(empty)
    restore(postgres, tmp_path / "dump", empty, *restored)
    await migrate(empty)
    assert await next_id(empty) > lost + MARGIN


@pytest.mark.parametrize(
    ("statement", "dumped", "restored"),
    [
        ("SELECT", (), ("--clean",)),
        ("DROP SCHEMA outbox CASCADE", (), ()),
        ("TRUNCATE outbox.job", DATA, ()),
        ("TRUNCATE outbox.job", DATA, ("--disable-triggers", "--data-only")),
    ],
    ids=["clean", "drop", "truncate", "truncate, triggers disabled"],
)
async def test_ids_are_not_reused_after_a_restore_in_place(
    postgres: Postgres,
    copy: str,
    owner: Connection,
    tmp_path: Path,
    *,
    statement: str,
    dumped: tuple[str, ...],
    restored: tuple[str, ...],
) -> None:
    """The producer's session survives the restore, along with its cached plans."""
    await insert(owner)
    dump(postgres, copy, tmp_path / "dump", *dumped)
    lost = await insert(owner)
    await owner.execute(statement.encode())
    restore(postgres, tmp_path / "dump", copy, *restored)
    assert await insert(owner) > lost


async def test_ids_are_not_reused_after_a_database_is_recreated_from_a_template(
    postgres: Postgres, copy: str, connection: Connection
) -> None:
    name = conninfo_to_dict(copy)["dbname"]
    await connection.execute(f"CREATE DATABASE backup_of_{name} TEMPLATE {name}".encode())
    lost = await next_id(copy)
    await connection.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())
    await connection.execute(f"CREATE DATABASE {name} TEMPLATE backup_of_{name}".encode())
    assert await next_id(postgres.dsn(str(name))) > lost


@pytest.mark.long
@pytest.mark.slow
async def test_ids_are_not_reused_after_promoting_a_standby_that_started_before_the_primary() -> None:
    with replication_pair(synchronous=True) as pair:
        await migrate(pair.primary.create_database("app"))
        async with connected(pair.primary.dsn()) as connection:
            await connection.execute("ALTER SYSTEM RESET synchronous_standby_names")
            await connection.execute("SELECT pg_reload_conf()")
        pair.cut()
        pair.primary.restart()
        lost = await next_id(pair.dsn("app"))
        assert lost > MARGIN
        await fail_over(pair)
        assert await next_id(pair.dsn("app")) > lost


async def test_replica_may_start_while_the_next_insert_will_advance_a_lagging_sequence(
    copy: str, owner: Connection
) -> None:
    await insert(owner)
    await owner.execute("ALTER SEQUENCE outbox.job_id_seq RESTART")
    assert "would reuse id" in relay(copy, "check").stdout
    await simulate_restart(owner)
    assert "new ids are unique" in relay(copy, "check").stdout


# Logical replication. tests/system/docs/test_operations.py uses a real subscription.


async def test_replicated_job_makes_the_subscriber_advance_its_ids(owner: Connection) -> None:
    await replicate(owner, 7)
    assert await value(owner, CLOCK_ID) < await insert(owner)


async def test_subscriber_that_has_inserted_a_job_advances_again_after_a_replicated_job(owner: Connection) -> None:
    an_hour_ago = await value(owner, CLOCK_ID) - 3600 * MARGIN
    await owner.execute("SELECT setval('outbox.job_id_seq', %s)", [an_hour_ago])
    await insert(owner)
    await replicate(owner, 7)
    assert await value(owner, CLOCK_ID) < await insert(owner)


async def test_subscriber_with_a_slow_clock_stays_above_a_replicated_job_that_was_deleted(owner: Connection) -> None:
    in_an_hour = await value(owner, CLOCK_ID) + 3600 * MARGIN
    await replicate(owner, in_an_hour)
    await owner.execute("DELETE FROM outbox.job")
    assert await insert(owner) > in_an_hour


async def test_alternating_local_and_replicated_jobs_do_not_push_ids_ahead_of_the_clock(owner: Connection) -> None:
    for job_id in range(1, 21):
        await replicate(owner, job_id)
        assert await insert(owner) <= await value(owner, CLOCK_ID)


# The first INSERT


@pytest.mark.parametrize("role", ["origin", "replica"])
async def test_first_insert_advances_ids_to_the_clock_once(connection: Connection, role: str) -> None:
    clock_id = await simulate_restart(connection)
    await connection.execute("SELECT set_config('session_replication_role', %s, false)", [role])
    first = await insert(connection)
    assert clock_id < first <= await value(connection, CLOCK_ID)
    assert await insert(connection) == first + 1


async def test_first_copy_advances_ids(connection: Connection) -> None:
    clock_id = await simulate_restart(connection)
    async with connection.cursor().copy("COPY outbox.job (destination, topic, payload) FROM STDIN") as copy:
        await copy.write_row(["shop", "t", "{}"])
    assert await value(connection, "SELECT id FROM outbox.job") > clock_id


@pytest.mark.parametrize("advance", ["SELECT", "SELECT outbox.advance_ids(NULL)"], ids=["INSERT", "advance_ids"])
async def test_ids_advance_past_a_position_that_is_ahead_of_the_clock(connection: Connection, advance: str) -> None:
    job_id = await insert(connection, entity_key="a")
    await connection.execute("SELECT setval('outbox.job_id_seq', %s)", [2**52])
    [position] = await move_jobs(connection, job_id)
    await connection.execute("ALTER SEQUENCE outbox.job_id_seq RESTART")
    if advance == "SELECT":
        await simulate_restart(connection)
    await connection.execute(advance.encode())
    assert await insert(connection) > position


async def test_ids_ahead_of_the_clock_advance_by_a_million(connection: Connection) -> None:
    await connection.execute("SELECT setval('outbox.job_id_seq', %s)", [2**52])
    highest = await insert(connection)
    await connection.execute("ALTER SEQUENCE outbox.job_id_seq RESTART")
    await simulate_restart(connection)
    assert await insert(connection) == highest + MARGIN + 1


async def test_lastval_is_the_job_id_after_the_first_insert(connection: Connection) -> None:
    await simulate_restart(connection)
    assert await insert(connection) == await value(connection, "SELECT lastval()")


async def test_first_insert_gives_its_copies_and_its_reminder_new_ids(connection: Connection) -> None:
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('a', '{t}'), ('b', '{t}')")
    clock_id = await simulate_restart(connection)
    first = await value(
        connection, "INSERT INTO outbox.job (topic, payload, expires_at) VALUES ('t', '1', 'infinity') RETURNING id"
    )
    assert first > clock_id
    assert await column(connection, "SELECT id FROM outbox.job ORDER BY destination") == [first, first + 1]
    assert await column(connection, "SELECT job_id FROM outbox.expiry ORDER BY 1") == [first, first + 1]


async def test_copy_of_an_unrouted_job_gets_a_new_id_before_the_first_insert(connection: Connection) -> None:
    unrouted = await value(connection, "INSERT INTO outbox.job (topic, payload) VALUES ('t', '1') RETURNING id")
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('a', '{t}'), ('b', '{t}')")
    clock_id = await simulate_restart(connection)
    await connection.execute("SELECT outbox.route_unrouted(%s::bigint[])", [[unrouted]])
    assert await value(connection, "SELECT id FROM outbox.job WHERE destination = 'b'") > clock_id


async def test_id_that_was_drawn_before_another_session_advanced_ids_is_replaced(
    connection: Connection, producer: Connection
) -> None:
    await simulate_restart(connection)
    await connection.execute("SELECT pg_advisory_lock(1)")
    # The payload is computed after the id is drawn, and before the trigger runs.
    statement = (
        "INSERT INTO outbox.job (topic, payload) VALUES ('t', to_json(pg_advisory_xact_lock(1)::text)) RETURNING id"
    )
    waiting = asyncio.create_task(value(producer, statement))
    await until(connection, "SELECT pg_blocking_pids(%s) <> '{}'", producer.info.backend_pid)
    first = await insert(connection)
    await connection.execute("SELECT pg_advisory_unlock(1)")
    assert await waiting == first + 1


@pytest.mark.parametrize("role", ["NONE", "outbox_producer"])
async def test_first_insert_gets_a_new_id_if_one_of_its_values_inserts_a_job(connection: Connection, role: str) -> None:
    clock_id = await simulate_restart(connection)
    await connection.execute("SELECT set_config('role', lower(%s), false)", [role])
    await connection.execute(
        "INSERT INTO outbox.job (topic, payload) VALUES ('t', to_json(outbox.enqueue_ordered('t', 'e', '1')))"
    )
    assert await value(connection, "SELECT min(id) FROM outbox.job") > clock_id


async def test_explicit_id_is_kept_in_the_transaction_of_the_first_insert(connection: Connection) -> None:
    await simulate_restart(connection)
    async with connection.transaction():
        await insert(connection)
        statement = (
            "INSERT INTO outbox.job (id, topic, payload) OVERRIDING SYSTEM VALUE VALUES (7, 't', '1') RETURNING id"
        )
        assert await value(connection, statement) == 7


async def test_first_job_gets_a_new_id_although_the_owners_orm_sets_its_times(connection: Connection) -> None:
    clock_id = await simulate_restart(connection)
    times = dict.fromkeys(("created_at", "run_at"), await value(connection, "SELECT now()"))
    assert await insert(connection, **times) > clock_id


@pytest.mark.parametrize("columns", [{"destination": None}, {"created_at": "2020-01-01", "run_at": "2020-01-01"}])
async def test_restored_job_keeps_the_id_that_its_session_drew_last(connection: Connection, columns) -> None:
    job_id = await insert(connection, **columns)
    await connection.execute("CREATE TEMPORARY TABLE saved AS TABLE outbox.job; TRUNCATE outbox.job")
    await connection.execute("INSERT INTO outbox.job OVERRIDING SYSTEM VALUE TABLE saved")
    assert await column(connection, "SELECT id FROM outbox.job") == [job_id]


@pytest.mark.parametrize("isolation", list(psycopg.IsolationLevel)[1:], ids=lambda level: level.name)
async def test_concurrent_first_inserts_all_get_new_ids_without_waiting_for_a_commit(
    database: str, connection: Connection, isolation: psycopg.IsolationLevel
) -> None:
    producers = [await psycopg.AsyncConnection.connect(database, user="schema_producer") for _ in range(6)]
    try:
        for producer in producers:
            await producer.set_isolation_level(isolation)
        for _ in range(10):
            await connection.execute("ALTER SEQUENCE outbox.job_id_seq RESTART")
            clock_id = await simulate_restart(connection)
            ids = sorted(await asyncio.gather(*map(insert, producers)))
            assert ids[0] > clock_id
            assert ids == list(range(ids[0], ids[0] + 6))
            for producer in producers:
                await producer.rollback()
    finally:
        for producer in producers:
            await producer.close()


async def test_first_insert_does_not_wait_for_locked_history_tables(connection: Connection, producer: Connection):
    clock_id = await simulate_restart(connection)
    async with connection.transaction():
        await connection.execute("LOCK outbox.attempt, outbox.operation, outbox.backfill, outbox.replay")
        assert await insert(producer) > clock_id


async def test_failed_advance_warns_once_per_insert_and_is_retried(copy: str, owner: Connection) -> None:
    clock_id = await simulate_restart(owner)
    warnings = []
    async with connected(make_conninfo(copy, user="schema_producer")) as producer:
        producer.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        await owner.execute("ALTER TABLE outbox.mutex RENAME TO renamed")
        assert await insert(producer) == 1
        await producer.execute("INSERT INTO outbox.job (topic, payload) VALUES ('t', '1'), ('t', '2')")
        await owner.execute("ALTER TABLE outbox.renamed RENAME TO mutex")
        assert await insert(producer) > clock_id
    assert ["could not advance job ids" in warning for warning in warnings] == [True, True]


async def test_id_check_never_calls_functions_or_operators_from_a_producers_search_path(owner: Connection) -> None:
    await owner.execute("""
        CREATE SCHEMA own;
        CREATE FUNCTION own.equal(bigint, bigint) RETURNS boolean LANGUAGE sql RETURN true;
        CREATE OPERATOR own.= (LEFTARG = bigint, RIGHTARG = bigint, FUNCTION = own.equal);
        CREATE FUNCTION own.has_fresh_ids(oid) RETURNS boolean LANGUAGE sql RETURN true;
        CREATE FUNCTION own.ensure_fresh_ids() RETURNS boolean LANGUAGE sql RETURN true;
        CREATE FUNCTION own.setval(regclass, bigint) RETURNS bigint LANGUAGE sql RETURN 1;
        SET search_path = own, pg_catalog""")
    await owner.execute("SELECT pg_catalog.setval('outbox.job_id_stamp', 1)")
    assert await value(owner, CLOCK_ID) < await insert(owner)


# Backfills


async def test_backfill_before_the_first_insert_reserves_new_ids_and_blocks_no_insert(
    connection: Connection, replica: Connection, producer: Connection
) -> None:
    clock_id = await simulate_restart(connection)
    async with replica.transaction():
        [reserved] = await column(replica, "SELECT ARRAY[first_id, last_id] FROM outbox.reserve_ids()")
        assert clock_id < reserved[0] < reserved[1] < await insert(producer)


async def test_backfill_right_after_the_first_insert_reserves_ids(connection: Connection, replica: Connection) -> None:
    await simulate_restart(connection)
    assert await insert(connection) < await value(replica, "SELECT first_id FROM outbox.reserve_ids()")


async def test_first_insert_after_a_restart_skips_the_ids_of_a_running_backfill(connection: Connection) -> None:
    await simulate_restart(connection)
    reserved = await value(connection, "SELECT last_id FROM outbox.reserve_ids()")
    await simulate_restart(connection)
    assert await insert(connection) > reserved
