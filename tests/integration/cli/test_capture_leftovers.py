"""`relay check` lists leftover capture triggers on uncaptured tables, and prints the SQL that removes them."""
# ruff: noqa: S608

import subprocess
from pathlib import Path

import psycopg
import pytest
from psycopg import errors, sql

from relay.database.connection.pool import Database
from relay.operator.captures.leftovers import check_leftover_triggers
from tests.integration.cli.captures import run
from tests.integration.cli.running import Relay
from tests.support.markdown import snippet
from tests.support.postgres import Postgres
from tests.support.schema.captured import PARTITIONED, Shop, fetch_value, shop, shop_dsn
from tests.support.schema.dump_restore import restore, run_pg_program

__all__ = ["run", "shop", "shop_dsn"]  # fixtures

CAPTURE = "SELECT outbox.capture('orders');"
DETACH = "ALTER TABLE orders DETACH PARTITION low;"
NESTED = """
CREATE TABLE mid PARTITION OF orders FOR VALUES FROM (200) TO (300) PARTITION BY RANGE (id);
CREATE TABLE leaf PARTITION OF mid DEFAULT;
"""
DETACH_NESTED = f"{NESTED} {CAPTURE} ALTER TABLE orders DETACH PARTITION mid;"
MOVE = f"""{CAPTURE} {DETACH}
CREATE TABLE archive (LIKE orders INCLUDING ALL) PARTITION BY RANGE (id);
ALTER TABLE archive ATTACH PARTITION low DEFAULT;
"""
INHERITING = """
CREATE TABLE parent (LIKE orders INCLUDING ALL); SELECT outbox.capture('parent');
"""
#: Copies a row trigger to an inheritance child, as TimescaleDB does for its chunks.
COPIED = f"""{INHERITING}
CREATE TABLE child () INHERITS (parent);
DO $$ BEGIN
    EXECUTE (SELECT replace(pg_get_triggerdef(oid), 'ON app.parent', 'ON app.child')
               FROM pg_trigger WHERE tgrelid = 'parent'::regclass AND tgname = 'outbox_capture_insert');
END $$;
"""
WITH_TRIGGERS = "SELECT ARRAY(SELECT DISTINCT tgrelid::regclass::text FROM pg_trigger WHERE tgname ~ '^outbox_capture')"


async def leftovers(shop: Shop) -> list[str]:
    async with Database(shop.dsn, name="test") as database:
        return [each.sentence for each in await check_leftover_triggers(database)]


def statements(message: str) -> bytes:
    return message.split(" run: ", 1)[1].encode()


def tables_with_triggers(shop: Shop) -> set[str]:
    return set(fetch_value(shop.admin, WITH_TRIGGERS))


async def test_detached_partition_can_be_restored_elsewhere_after_running_the_printed_sql(
    run: Relay, shop: Shop, postgres: Postgres, new_database: str, tmp_path: Path
) -> None:
    # The dump of a single partition does not include the sequence that its default uses.
    shop.owner.execute(f"{PARTITIONED} ALTER TABLE orders ALTER id DROP DEFAULT; INSERT INTO orders VALUES (1), (2)")
    shop.owner.execute(CAPTURE + DETACH)
    checked = await run("check")
    [line] = [each for each in checked.out.splitlines() if "app.low" in each]
    assert (checked.code, line.split()[:2]) == (0, ["warning", "captures:"])
    shop.owner.execute(statements(line))
    run_pg_program(postgres, "pg_dump", "--format=custom", "--table=app.low", f"--file={tmp_path / 'dump'}", shop.dsn)
    with psycopg.connect(new_database, autocommit=True) as archive:
        archive.execute("CREATE SCHEMA app")
        restore(postgres, tmp_path / "dump", new_database, "--single-transaction")
        assert fetch_value(archive, "SELECT count(*) FROM app.low") == 2


@pytest.mark.parametrize(
    ("setup", "removed"),
    [
        pytest.param(CAPTURE + DETACH, {"low"}, id="detached"),
        pytest.param(DETACH_NESTED, {"mid", "leaf"}, id="detached with its partitions"),
        pytest.param(DETACH_NESTED + "SELECT outbox.capture('leaf')", {"mid"}, id="only its partition is captured"),
        pytest.param(MOVE, {"low"}, id="moved to an uncaptured table"),
        pytest.param(f"{CAPTURE} {DETACH} {INHERITING} ALTER TABLE low INHERIT parent", {"low"}, id="inherits"),
        pytest.param(f"{CAPTURE} {DETACH} SELECT outbox.stop_capture('orders')", {"low"}, id="capture removed"),
        pytest.param(f"{CAPTURE} {DETACH} DROP TABLE orders CASCADE", {"low"}, id="parent dropped"),
        pytest.param(f"{CAPTURE} {DETACH} ALTER TABLE orders RENAME TO sales", {"low"}, id="parent renamed"),
        pytest.param(f"{CAPTURE} {DETACH} ALTER TABLE low DISABLE TRIGGER USER", {"low"}, id="disabled"),
        pytest.param(
            f"{CAPTURE} ALTER TRIGGER outbox_capture ON orders RENAME TO outbox_capture_old",
            {"orders", "low", "high"},
            id="definition renamed",
        ),
        pytest.param(f"{CAPTURE} DROP TRIGGER outbox_capture ON orders", {"orders", "low", "high"}, id="no definition"),
        pytest.param(COPIED + "ALTER TABLE child NO INHERIT parent", {"child"}, id="former inheritance child"),
    ],
)
async def test_printed_sql_removes_exactly_the_leftover_triggers(shop: Shop, setup: str, removed: set[str]) -> None:
    shop.owner.execute(PARTITIONED + setup)
    before = tables_with_triggers(shop)
    for message in await leftovers(shop):
        shop.owner.execute(statements(message))
    assert before - tables_with_triggers(shop) == removed


@pytest.mark.parametrize(
    "setup",
    [
        pytest.param(NESTED + CAPTURE, id="attached"),
        pytest.param(f"{CAPTURE} {DETACH} ALTER TABLE orders ATTACH PARTITION low DEFAULT", id="attached again"),
        pytest.param(MOVE + "SELECT outbox.capture('archive')", id="moved to a captured table"),
        pytest.param(DETACH_NESTED + "SELECT outbox.capture('mid')", id="captured on its own"),
        pytest.param(COPIED, id="inheritance child"),
        pytest.param(
            "CREATE FUNCTION truncated() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';"
            "CREATE TRIGGER outbox_capture_truncate AFTER TRUNCATE ON low EXECUTE FUNCTION truncated()",
            id="the application's trigger",
        ),
    ],
)
async def test_trigger_in_use_is_not_listed_as_a_leftover(shop: Shop, setup: str) -> None:
    shop.owner.execute(PARTITIONED + setup)
    assert await leftovers(shop) == []


async def test_check_suggests_recapturing_a_table_that_lost_its_capture_definition(shop: Shop) -> None:
    shop.owner.execute(f"{CAPTURE} DROP TRIGGER outbox_capture ON orders")
    [message] = await leftovers(shop)
    assert "capture-fault" in message
    assert "capture the table again" in message


async def test_printed_sql_finalizes_an_interrupted_detach_before_dropping_the_trigger(shop: Shop) -> None:
    shop.owner.execute(PARTITIONED + CAPTURE)
    # The concurrent detach commits its first step, then waits for this transaction.
    shop.writer.execute("BEGIN; SELECT FROM orders")
    shop.owner.execute("SET lock_timeout = '50ms'")
    with pytest.raises(errors.LockNotAvailable):
        shop.owner.execute("ALTER TABLE orders DETACH PARTITION low CONCURRENTLY")
    shop.writer.execute("COMMIT")
    shop.owner.execute("RESET lock_timeout")
    [message] = await leftovers(shop)
    shop.owner.execute(statements(message))
    assert tables_with_triggers(shop) == {"orders", "high"}


async def test_each_table_owner_can_run_the_printed_sql_without_outbox_privileges(shop: Shop) -> None:
    shop.owner.execute(f"{PARTITIONED} {CAPTURE} {DETACH}")
    shop.admin.execute("ALTER TABLE high OWNER TO capture_writer")
    shop.owner.execute("SELECT outbox.stop_capture('orders')")
    for owner, message in zip(("capture_owner", "capture_writer"), await leftovers(shop), strict=True):
        assert f"as {owner} " in message
        shop.connect(owner).execute(statements(message))
    assert tables_with_triggers(shop) == set()


async def test_check_as_a_reader_finds_leftovers_in_a_schema_without_usage_privilege(run: Relay, shop: Shop) -> None:
    shop.owner.execute(f"{PARTITIONED} {CAPTURE} {DETACH} DROP TABLE orders CASCADE")
    shop.owner.execute("REVOKE USAGE ON SCHEMA app FROM PUBLIC")
    assert "DROP TRIGGER outbox_capture_truncate ON app.low;" in (await run("check", user="capture_reader")).out


async def test_printed_sql_quotes_unusual_table_names(run: Relay, shop: Shop) -> None:
    shop.owner.execute(PARTITIONED)
    names = [
        "select",
        "Low 2025",
        'a"; DROP TABLE orders; --',
        "it's 100% {x}",
        "`relay sync`",
        "a\nb\x1b[2J\\",
        "注文",
    ]
    tables = [sql.Identifier(name) for name in names]
    for start, table in enumerate(tables, 200):
        create = sql.SQL("CREATE TABLE {} PARTITION OF orders FOR VALUES FROM ({}) TO ({})")
        shop.owner.execute(create.format(table, start, start + 1))
    shop.owner.execute(CAPTURE)
    for table in tables:
        shop.owner.execute(sql.SQL("ALTER TABLE orders DETACH PARTITION {}").format(table))
    [line] = [each for each in (await run("check")).out.splitlines() if "DROP TRIGGER" in each]
    assert line.isprintable()
    shop.owner.execute(statements(line))
    assert tables_with_triggers(shop) == {"orders", "low", "high"}


@pytest.mark.long
async def test_one_warning_covers_the_leftover_triggers_of_hundreds_of_tables(shop: Shop) -> None:
    numbers = range(200, 400)
    shop.owner.execute(f"{PARTITIONED} ALTER TABLE orders DROP status, DROP account")
    shop.owner.execute(
        "".join(f"CREATE TABLE p{n} PARTITION OF orders FOR VALUES FROM ({n}) TO ({n + 1});" for n in numbers)
    )
    shop.owner.execute(CAPTURE + "".join(f"ALTER TABLE orders DETACH PARTITION p{n};" for n in numbers))
    [message] = await leftovers(shop)
    shop.owner.execute(statements(message))
    assert tables_with_triggers(shop) == {"orders", "low", "high"}


async def test_leftover_trigger_check_does_not_wait_for_a_locked_table(shop: Shop) -> None:
    shop.owner.execute(PARTITIONED + CAPTURE + DETACH)
    shop.owner.execute("BEGIN; LOCK orders, low")
    assert len(await leftovers(shop)) == 1


@pytest.mark.slow
def test_documented_commands_restore_a_dump_that_contains_the_triggers(
    shop: Shop, postgres: Postgres, new_database: str, tmp_path: Path
) -> None:
    shop.owner.execute(f"INSERT INTO orders VALUES (1), (2); {CAPTURE}")
    run_pg_program(
        postgres, "pg_dump", "--format=custom", "--table=app.orders", f"--file={tmp_path}/orders.dump", shop.dsn
    )
    with psycopg.connect(new_database, autocommit=True) as archive:
        archive.execute("CREATE SCHEMA app")
        restore(postgres, tmp_path / "orders.dump", new_database, "--single-transaction", expected=1)
        commands = snippet("docs/reference/captures.md", "restore")
        environment = {"PATH": f"{postgres.binaries}:/usr/bin:/bin", "ARCHIVE_DSN": new_database}
        subprocess.run(["/bin/sh", "-ec", commands], cwd=tmp_path, env=environment, check=True)
        assert fetch_value(archive, "SELECT count(*) FROM app.orders") == 2
