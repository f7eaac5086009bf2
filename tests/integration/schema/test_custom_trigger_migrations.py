"""The triggers of docs/produce/own-triggers.md do not block the application's migrations."""

import subprocess
from pathlib import Path

import psycopg
import pytest
from psycopg import errors

from tests.support.markdown import snippet
from tests.support.postgres import Postgres
from tests.support.schema.captured import PARTITIONED, Shop, fetch_value
from tests.support.schema.dump_restore import run_pg_program

PAGE = "docs/produce/own-triggers.md"
#: PostgreSQL converts the rows of this partition to the parent's row type before it evaluates a WHEN clause.
REORDERED = f"""{PARTITIONED}
DROP TABLE low;
CREATE TABLE low (account text, total int, status text, id int NOT NULL);
ALTER TABLE orders ATTACH PARTITION low DEFAULT;
"""
TABLES = pytest.mark.parametrize(
    "table", [pytest.param("", id="plain"), pytest.param(REORDERED, id="partitioned", marks=pytest.mark.long)]
)
WRITES = (
    "INSERT INTO orders (id) VALUES (2)",
    "UPDATE orders SET total = 1",
    "DELETE FROM orders",
)


def install(shop: Shop, table: str = "") -> None:
    """Installs and fires the documented triggers, so that the session has cached plans like a pooled connection."""
    shop.owner.execute(table + snippet(PAGE, "recipe"))
    shop.owner.execute("INSERT INTO orders VALUES (1, 'new'), (2, 'new'); UPDATE orders SET status = 'paid'")
    shop.owner.execute("DELETE FROM orders WHERE id = 2")
    shop.events()


def assert_sends_events(shop: Shop, status: str = "status") -> None:
    shop.owner.execute(f"""
        INSERT INTO orders (id, {status}) VALUES (3, 'new');
        UPDATE orders SET {status} = 'paid';
        DELETE FROM orders WHERE id = 3""")  # noqa: S608
    assert [(each.topic, each.entity_key, each.payload) for each in shop.events()] == [
        (f"order.{event}", "orders:3", {"order_id": 3, "status": value})
        for event, value in (("created", "new"), ("paid", "paid"), ("deleted", "paid"))
    ]


@TABLES
@pytest.mark.parametrize(
    "migration",
    [
        "ALTER TABLE orders ALTER status TYPE varchar(255)",
        "CREATE TYPE state AS ENUM ('new', 'paid'); ALTER TABLE orders ALTER status TYPE state USING status::state",
        "ALTER TABLE orders ALTER total TYPE numeric, DROP account",
        "ALTER TABLE orders RENAME account TO customer",
        "ALTER TABLE orders DROP status, ADD status varchar(9) DEFAULT 'paid'",
        'ALTER TABLE orders ADD "new" int, ADD "old" int, ADD o int',
        r"""ALTER TABLE orders ADD document json DEFAULT '"\u0000"'""",
        "UPDATE orders SET total = 0; ALTER TABLE orders ALTER total TYPE bigint",
    ],
)
def test_open_session_emits_the_same_events_after_the_table_is_altered(shop: Shop, table: str, migration: str) -> None:
    install(shop, table)
    shop.connect("capture_owner").execute(migration)
    assert_sends_events(shop)


def test_custom_triggers_allow_changing_the_primary_key_type(shop: Shop) -> None:
    install(shop)
    shop.connect("capture_owner").execute("ALTER TABLE orders ALTER id TYPE bigint")
    assert_sends_events(shop)


@TABLES
@pytest.mark.parametrize("change", ["RENAME status TO state", "DROP status"])
def test_writes_fail_rather_than_lose_events_while_a_column_is_missing(shop: Shop, table: str, change: str) -> None:
    install(shop, table)
    shop.connect("capture_owner").execute(f"ALTER TABLE orders {change}")
    for write in WRITES:
        with pytest.raises(errors.UndefinedColumn, match="status"):
            shop.owner.execute(write)


@TABLES
def test_documented_column_rename_keeps_the_events_unchanged(shop: Shop, table: str) -> None:
    install(shop, table)
    shop.connect("capture_owner").execute(snippet(PAGE, "rename"))
    assert_sends_events(shop, "state")


def test_table_with_custom_triggers_can_be_renamed(shop: Shop) -> None:
    install(shop)
    shop.owner.execute("ALTER TABLE orders RENAME TO sales; DELETE FROM sales")
    assert shop.lanes() == [("order.deleted", "orders:1")]


def test_table_with_custom_triggers_can_be_dropped_without_cascade(shop: Shop) -> None:
    install(shop)
    shop.owner.execute("DROP TABLE orders")


def test_writer_needs_no_outbox_privileges_if_the_trigger_is_security_definer(shop: Shop) -> None:
    recipe = snippet(PAGE, "recipe").replace("'last_id'", "'app.last_id'")
    recipe = recipe.replace("SET search_path FROM CURRENT", "SECURITY DEFINER SET search_path = pg_catalog, pg_temp")
    shop.owner.execute(recipe)
    shop.writer.execute("INSERT INTO orders VALUES (1, 'new'); UPDATE orders SET status = 'paid'")
    assert shop.lanes() == [("order.created", "orders:1"), ("order.paid", "orders:1")]


def test_documented_bulk_update_works_with_a_deferred_foreign_key(shop: Shop) -> None:
    install(shop)
    shop.owner.execute("ALTER TABLE orders ADD parent int REFERENCES orders DEFERRABLE INITIALLY DEFERRED")
    shop.owner.execute(snippet(PAGE, "disable").replace("lower(status)", "'old', parent = id"))
    shop.owner.execute("UPDATE orders SET status = 'new'")
    assert shop.lanes() == [("order.new", "orders:1")]


@pytest.mark.long
def test_documented_restore_commands_can_be_adapted_to_skip_custom_triggers(
    shop: Shop, postgres: Postgres, new_database: str, tmp_path: Path
) -> None:
    install(shop)
    run_pg_program(
        postgres, "pg_dump", "--format=custom", "--table=app.orders", f"--file={tmp_path}/orders.dump", shop.dsn
    )
    commands = snippet("docs/reference/captures.md", "restore").replace("outbox_capture", "announce_")
    environment = {"PATH": f"{postgres.binaries}:/usr/bin:/bin", "ARCHIVE_DSN": new_database}
    with psycopg.connect(new_database, autocommit=True) as archive:
        archive.execute("CREATE SCHEMA app")
        subprocess.run(["/bin/sh", "-ec", commands], cwd=tmp_path, env=environment, check=True)
        assert fetch_value(archive, "SELECT count(*) FROM app.orders") == 1
