"""Runs the examples in docs/produce/triggers.md and related pages as a table owner who is not a superuser."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from alembic.migration import MigrationContext
from alembic.operations import Operations
from django.db.backends.postgresql.features import DatabaseFeatures
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from sqlalchemy import create_engine

from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from tests.support.markdown import ROOT, snippet, table
from tests.support.schema.captured import Shop, fetch_value
from tests.support.schema.rows import connected

PAGE = "docs/produce/triggers.md"
OWN_TRIGGERS = "docs/produce/own-triggers.md"

#: An application trigger that updates the rows a second time, like a trigger that maintains a total. Its name sorts
#: before the names of the documented triggers, so it fires first.
AGAIN = """
CREATE FUNCTION ship() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN UPDATE orders SET status = 'shipped' WHERE status = 'paid'; RETURN NULL; END $$;
CREATE TRIGGER a_ship AFTER UPDATE ON orders FOR EACH ROW WHEN (NEW.status = 'paid') EXECUTE FUNCTION ship();
"""
PLUGIN_TEST = """
import psycopg


def test_a_new_order_is_announced(outbox, outbox_dsn):
    with psycopg.connect(outbox_dsn) as connection:
        connection.execute("SELECT outbox.capture('orders')")  # unless your migrations have run it
        connection.execute("INSERT INTO orders (id, status) VALUES (42, 'new')")
    assert outbox.delivered("orders.created").payload["row"]["status"] == "new"
"""
INITIAL = """
from django.db import migrations, models

class Migration(migrations.Migration):
    operations = [migrations.CreateModel("Order", [
        ("id", models.BigAutoField(primary_key=True)), ("status", models.TextField(null=True))])]
"""
DJANGO = """
import json, sys
import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection

settings.configure(INSTALLED_APPS=["shop"], DATABASES={"default": json.loads(sys.argv[1])})
django.setup()
for migration in ("0002", "0001"):
    call_command("migrate", "shop", migration)
    connection.cursor().execute("INSERT INTO shop_order DEFAULT VALUES")
"""
#: Lists the schemas, triggers, constraints, columns and functions, which are the objects that could affect a write.
OBJECTS = """
SELECT 'schema', nspname::text FROM pg_namespace WHERE nspname !~ '^pg_'
UNION ALL SELECT 'trigger', pg_get_triggerdef(oid) FROM pg_trigger
UNION ALL SELECT 'event trigger', evtname FROM pg_event_trigger
UNION ALL SELECT 'constraint', pg_get_constraintdef(oid) FROM pg_constraint WHERE connamespace = 'outbox'::regnamespace
UNION ALL SELECT 'column', c.relname || '.' || a.attname FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
           WHERE c.relnamespace = 'outbox'::regnamespace
UNION ALL SELECT 'function', pg_get_functiondef(oid) FROM pg_proc
           WHERE pronamespace = 'outbox'::regnamespace AND prokind <> 'a'
"""


def run(shop: Shop, name: str, page: str = PAGE) -> None:
    shop.owner.execute(snippet(page, name).encode())


@pytest.mark.parametrize(("shape", "payload"), table("docs/reference/captures.md", "shape"))
def test_each_payload_shape_matches_the_reference_docs(shop: Shop, shape: str, payload: str) -> None:
    shop.owner.execute("ALTER TABLE orders DROP total, DROP account; INSERT INTO orders VALUES (42, 'new')")
    shop.owner.execute("SELECT outbox.capture('orders', shape => %s)", [shape.strip("`")])
    shop.writer.execute("UPDATE orders SET status = 'paid' WHERE id = 42")
    assert shop.payloads() == [json.loads(payload.strip("`"))]


def test_documented_skip_capture_example_lasts_for_one_transaction(shop: Shop) -> None:
    shop.owner.execute("INSERT INTO orders VALUES (1, 'NEW')")
    shop.owner.execute("SELECT outbox.capture('orders')")
    run(shop, "switch")
    shop.owner.execute("UPDATE orders SET status = 'paid'")
    assert [payload["old"] for payload in shop.payloads()] == [{"status": "new"}]


def test_documented_example_replaces_a_supabase_webhook_with_a_capture(shop: Shop) -> None:
    shop.owner.execute("""
        CREATE FUNCTION http_request() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'the old way'; END $$;
        CREATE TRIGGER my_webhook AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION http_request()""")
    run(shop, "supabase", "docs/produce/moving.md")
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert [sorted(payload) for payload in shop.payloads()] == [["old_record", "record", "schema", "table", "type"]]


def test_documented_trigger_keeps_event_order_when_another_trigger_updates_the_rows(shop: Shop) -> None:
    shop.owner.execute("INSERT INTO orders VALUES (1, 'new'), (2, 'new')")
    shop.owner.execute(AGAIN)
    run(shop, "recipe", OWN_TRIGGERS)
    shop.owner.execute("UPDATE orders SET status = 'paid'")
    lanes = shop.lanes()
    for order in ("orders:1", "orders:2"):
        assert [topic for topic, key in lanes if key == order] == ["order.paid", "order.shipped"]


def test_documented_trigger_emits_one_delete_and_one_create_for_a_partition_move(shop: Shop) -> None:
    shop.owner.execute("""
        DROP TABLE orders;
        CREATE TABLE orders (id int, status text, PRIMARY KEY (id, status)) PARTITION BY LIST (status);
        CREATE TABLE fresh PARTITION OF orders FOR VALUES IN ('new');
        CREATE TABLE other PARTITION OF orders DEFAULT;
        CREATE TABLE line (id int, status text, FOREIGN KEY (id, status) REFERENCES orders);
        INSERT INTO orders VALUES (1, 'new')""")
    run(shop, "recipe", OWN_TRIGGERS)
    shop.owner.execute("UPDATE orders SET status = 'paid'")
    assert shop.lanes() == [("order.deleted", "orders:1"), ("order.created", "orders:1")]


def test_documented_alembic_migration_starts_and_stops_the_capture(new_shop: Shop) -> None:
    revision: dict[str, Any] = {}
    exec(snippet(PAGE, "alembic"), revision)  # noqa: S102
    options = conninfo_to_dict(new_shop.dsn, user="capture_owner", options="-c search_path=app")
    engine = create_engine("postgresql+psycopg://", connect_args=options)
    for step in ("upgrade", "downgrade"):
        with engine.begin() as connection, Operations.context(MigrationContext.configure(connection)):
            revision[step]()
        new_shop.writer.execute("INSERT INTO orders DEFAULT VALUES")
    engine.dispose()
    assert new_shop.lanes() == [("orders.created", "orders:1")]


def test_documented_django_migration_starts_and_stops_the_capture(shop: Shop, tmp_path: Path) -> None:
    if shop.admin.info.server_version < DatabaseFeatures.minimum_database_version[0] * 10_000:
        pytest.skip("this Django refuses so old a PostgreSQL")
    folder = tmp_path / "shop/migrations"
    folder.mkdir(parents=True)
    for name, text in {"__init__": "", "0001_initial": INITIAL, "0002_capture": snippet(PAGE, "django")}.items():
        (folder / f"{name}.py").write_text(text)
    options = conninfo_to_dict(shop.dsn, user="capture_owner", options="-c search_path=app")
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}
    command = [sys.executable, "-c", DJANGO, json.dumps(database)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert fetch_value(shop.owner, "SELECT count(*) FROM shop_order") == 2
    assert shop.lanes() == [("orders.created", "orders:1")]


@pytest.mark.long
def test_pytest_plugin_delivers_capture_events(new_shop: Shop, tmp_path: Path) -> None:
    # As in most test databases, one user owns both the outbox and the tables.
    new_shop.admin.execute("ALTER TABLE orders OWNER TO capture_outbox")
    dsn = make_conninfo(new_shop.dsn, user="capture_outbox", options="-c search_path=app")
    (tmp_path / "conftest.py").write_text(snippet("docs/produce/testing.md", "conftest"))
    (tmp_path / "test_orders.py").write_text(PLUGIN_TEST)
    environment = {"TEST_DATABASE": dsn, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "1 passed" in done.stdout, done.stdout + done.stderr


async def test_migration_0049_capture_adds_only_functions(new_database: str) -> None:
    place = [each.name for each in load_migrations()].index("0049_capture")
    found = []
    for count in (place, place + 1):
        await migrate(new_database, load_migrations()[:count])
        async with connected(new_database) as connection:
            found.append(set(await (await connection.execute(OBJECTS)).fetchall()))
    before, after = found
    assert before - after == set()
    assert {kind for kind, _ in after - before} == {"function"}
