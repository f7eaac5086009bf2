"""Captures after pg_dump and pg_restore, in `relay check --schema`, and after the outbox schema is dropped."""
# ruff: noqa: S608

from pathlib import Path

import psycopg
import pytest
from psycopg import errors

from relay.config import load
from relay.database.connection.pool import Database
from relay.database.schema.diff import diff_schema
from relay.database.schema.migrate import migrate
from relay.operator.check.database import check_database
from tests.support.markdown import snippet
from tests.support.postgres import Postgres
from tests.support.schema.captured import PARTITIONED, Shop, fetch_value
from tests.support.schema.dump_restore import dump, restore, run_pg_program

CAPTURE = "SELECT outbox.capture('orders', columns => '{total}', changed => '{total}', tenant => 'account');"
DEFINITIONS = "SELECT jsonb_agg(c) FROM outbox.captures() c"


async def schema_differences(dsn: str) -> list[str]:
    async with Database(dsn, name="drift") as database:
        return [each.message for each in await diff_schema(database)]


@pytest.mark.parametrize(
    "options",
    [(), ("--schema=app", "--schema=outbox*"), ("--no-privileges",)],
    ids=["whole", "named schemas", "without privileges"],
)
async def test_full_restore_emits_no_events_and_keeps_the_capture_working(
    shop: Shop, postgres: Postgres, new_database: str, tmp_path: Path, options: tuple[str, ...]
) -> None:
    # Drop a column, because a restore renumbers the columns that follow a dropped column.
    shop.owner.execute(f"{PARTITIONED} ALTER TABLE orders DROP status; INSERT INTO orders VALUES (50, 5); {CAPTURE}")
    run_pg_program(postgres, "pg_dump", "--format=custom", f"--file={tmp_path / 'dump'}", *options, shop.dsn)
    restore(postgres, tmp_path / "dump", new_database)
    messages: list[str] = []
    await migrate(new_database, report=messages.append)
    assert messages == ["restored the grants of schema outbox" if "--no-privileges" in options else "nothing to do"]
    assert await schema_differences(new_database) == []

    with psycopg.connect(new_database, autocommit=True, options="-c search_path=app") as admin:
        assert fetch_value(admin, DEFINITIONS) == fetch_value(shop.admin, DEFINITIONS)
        admin.execute("GRANT USAGE ON SCHEMA app TO PUBLIC; GRANT ALL ON orders, orders_id_seq TO capture_writer")
        admin.execute("SET SESSION AUTHORIZATION capture_writer; INSERT INTO orders VALUES (DEFAULT, 6, 'acme')")
        assert fetch_value(admin, "SELECT lastval()") == 1
        admin.execute("RESET SESSION AUTHORIZATION")
        jobs = admin.execute("SELECT entity_key, tenant, destination, payload -> 'row' FROM outbox.job").fetchall()
        assert jobs == [("orders:1", "acme", None, {"total": 6})]


@pytest.mark.parametrize(("options", "count"), [((), 1), (("--disable-triggers",), 0)])
def test_data_only_restore_emits_events_unless_triggers_are_disabled(
    shop: Shop, postgres: Postgres, tmp_path: Path, options: tuple[str, ...], count: int
) -> None:
    shop.owner.execute(f"INSERT INTO orders VALUES (1); {CAPTURE}")
    run_pg_program(
        postgres, "pg_dump", "--format=custom", "--table=app.orders", f"--file={tmp_path / 'dump'}", shop.dsn
    )
    shop.owner.execute("TRUNCATE orders")
    restore(postgres, tmp_path / "dump", shop.dsn, "--data-only", *options)
    assert len(shop.lanes()) == count


def test_writes_to_a_captured_table_fail_until_the_dropped_outbox_schema_is_restored(
    new_shop: Shop, postgres: Postgres, tmp_path: Path
) -> None:
    shop = new_shop
    shop.owner.execute(CAPTURE)
    dump(postgres, shop.dsn, tmp_path / "dump")
    shop.admin.execute("DROP SCHEMA outbox CASCADE")
    with pytest.raises(errors.UndefinedTable):
        shop.writer.execute("INSERT INTO orders VALUES (1)")
    restore(postgres, tmp_path / "dump", shop.dsn)
    shop.writer.execute("INSERT INTO orders VALUES (2)")
    assert shop.lanes() == [("orders.created", "orders:2")]


def test_documented_statement_removes_all_captures(shop: Shop) -> None:
    shop.owner.execute(PARTITIONED + CAPTURE)
    shop.connect("capture_outbox").execute(snippet("docs/reference/captures.md", "remove").encode())
    assert fetch_value(shop.admin, "SELECT count(*) FROM pg_trigger WHERE tgname ~ '^outbox_capture'") == 0
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    shop.owner.execute(CAPTURE)
    shop.writer.execute("INSERT INTO orders VALUES (2)")
    assert shop.lanes() == [("orders.created", "orders:2")]


def test_documented_uninstall_drops_the_schemas_and_leaves_captured_tables_writable(new_shop: Shop) -> None:
    new_shop.owner.execute(f"{CAPTURE} INSERT INTO orders VALUES (1)")
    new_shop.connect("capture_outbox").execute(snippet("docs/deploy/database.md", "sql uninstall").encode())
    new_shop.writer.execute("INSERT INTO orders VALUES (2)")
    assert fetch_value(new_shop.owner, "SELECT count(*) FROM orders") == 2
    assert fetch_value(new_shop.admin, "SELECT count(*) FROM pg_namespace WHERE nspname ~ '^outbox'") == 0


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("ALTER FUNCTION outbox_capture.read SECURITY DEFINER", "differs from the definition"),
        ("REVOKE EXECUTE ON FUNCTION outbox_capture.write FROM PUBLIC", "to PUBLIC on outbox_capture.write("),
        ("REVOKE SELECT ON outbox_capture.last_id FROM PUBLIC", "to PUBLIC on outbox_capture.last_id is missing"),
        (
            "GRANT USAGE ON SCHEMA outbox_capture TO PUBLIC",
            "to PUBLIC on outbox_capture is not part of the relay's schema",
        ),
    ],
)
async def test_altered_outbox_capture_schema_is_reported_until_prepare_capture_runs(
    shop: Shop, change: str, expected: str
) -> None:
    shop.owner.execute(CAPTURE)
    shop.admin.execute(change)
    [message] = await schema_differences(shop.dsn)
    assert expected in message
    shop.owner.execute("SELECT outbox.prepare_capture()")
    assert await schema_differences(shop.dsn) == []


async def test_empty_outbox_capture_schema_is_not_reported_as_a_difference(new_shop: Shop) -> None:
    new_shop.admin.execute("CREATE SCHEMA outbox_capture AUTHORIZATION capture_outbox")
    assert await schema_differences(new_shop.dsn) == []


@pytest.mark.parametrize(("captured", "level"), [(True, "fault"), (False, "warning")])
async def test_check_reports_missing_grants_after_a_restore_until_migrate_runs(
    postgres: Postgres, copy: str, new_database: str, tmp_path: Path, *, captured: bool, level: str
) -> None:
    async def levels() -> list[str]:
        settings = load(None, {"RELAY_DATABASE_DSN": new_database})
        results = [each async for each in check_database(settings, (), compare_schema=False)]
        return [each.level for each in results if each.subject == "grants"]

    if captured:
        with psycopg.connect(copy, autocommit=True) as connection:
            connection.execute("CREATE TABLE orders (id serial PRIMARY KEY); SELECT outbox.capture('orders')")
    run_pg_program(postgres, "pg_dump", "--format=custom", f"--file={tmp_path / 'dump'}", copy)
    restore(postgres, tmp_path / "dump", new_database, "--no-acl")
    assert await levels() == [level]
    await migrate(new_database)
    assert await levels() == []
