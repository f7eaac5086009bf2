"""When a table is copied, swapped, restored or replicated, its capture keeps working or a problem is reported."""
# ruff: noqa: S608

import json

import psycopg
import pytest
from psycopg import errors
from psycopg.conninfo import conninfo_to_dict

from relay.database.connection.pool import Database
from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from relay.operator.findings.diagnosis import precheck_statement
from relay.operator.findings.facts import ExpectedConfig
from tests.integration.schema.captures import SWAP, problems, warnings
from tests.support.environment import MAJOR, OPTIONS, new_sandbox
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.schema.captured import PARTITIONED, Shop, fetch_value
from tests.support.schema.dump_restore import restore, run_pg_program

CAPTURE = "SELECT outbox.capture('orders');"
UNDER = """
CREATE TABLE {parent} (LIKE {child} INCLUDING ALL) PARTITION BY RANGE (id);
ALTER TABLE {parent} ATTACH PARTITION {child} FOR VALUES FROM (0) TO (100);
CREATE TABLE later PARTITION OF {parent} DEFAULT
"""
MODES = "SELECT string_agg(DISTINCT tgenabled::text, '') FROM pg_trigger WHERE tgname ~ '^outbox_capture_'"


def follow_hint(shop: Shop, statement: str) -> None:
    with pytest.raises(errors.DuplicateObject) as refused:
        shop.owner.execute(statement)
    hint = refused.value.diag.message_hint
    shop.owner.execute(hint[hint.index("SELECT") : hint.index("')") + 2])
    shop.owner.execute(statement)


async def test_swapped_table_is_reported_as_replaced_until_the_error_hint_is_applied(shop: Shop) -> None:
    shop.owner.execute(f"{CAPTURE} {SWAP}")
    assert (await problems(shop.dsn))["replaced"].startswith("app.orders has replaced app.retired")
    follow_hint(shop, CAPTURE)
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert (shop.lanes(), list(await problems(shop.dsn))) == ([("orders.created", "orders:1")], ["missed"])


def test_delete_from_a_swapped_out_table_is_routed_to_capture_fault(shop: Shop) -> None:
    shop.owner.execute(f"INSERT INTO orders VALUES (1); {CAPTURE} {SWAP}")
    shop.writer.execute("DELETE FROM retired")
    assert [(each.topic, each.destination) for each in shop.events()] == [("orders.deleted", "capture-fault")]


async def test_table_copy_with_copied_triggers_routes_its_jobs_to_capture_fault(shop: Shop) -> None:
    shop.owner.execute(f"{CAPTURE} CREATE TABLE shadow (LIKE orders INCLUDING ALL)")
    for (trigger,) in shop.owner.execute("SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname ~ '^outbox_c'"):
        shop.owner.execute(trigger.replace(" ON app.orders ", " ON app.shadow "))
    shop.writer.execute("INSERT INTO orders VALUES (1); INSERT INTO shadow VALUES (1)")
    assert [each.destination for each in shop.events()] == [None, "capture-fault"]
    assert "`relay capture remove app.shadow`" in (await problems(shop.dsn))["replaced"]


async def test_table_copied_from_an_edited_dump_is_reported_until_it_has_its_own_topic(shop: Shop) -> None:
    shop.owner.execute(f"{CAPTURE} CREATE TABLE twin (LIKE orders INCLUDING ALL)")
    for (trigger,) in shop.owner.execute("SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname ~ '^outbox_c'"):
        renamed = trigger.replace(" ON app.orders ", " ON app.twin ").replace('"app", "orders"', '"app", "twin"')
        shop.owner.execute(renamed)
    assert list(await problems(shop.dsn)) == ["topic_shared"]
    async with Database(shop.dsn, name="test") as database:
        assert await database.fetch(*precheck_statement(ExpectedConfig({}, 0))) == [(True,)]
    shop.owner.execute("SELECT outbox.capture('twin')")
    assert await problems(shop.dsn) == {}


async def test_renamed_table_keeps_emitting_events_and_is_reported_until_recaptured(shop: Shop) -> None:
    shop.owner.execute(f"{CAPTURE} ALTER TABLE orders RENAME TO sales; CREATE VIEW orders AS TABLE sales")
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert (shop.lanes(), list(await problems(shop.dsn))) == ([("orders.created", "orders:1")], ["renamed"])
    shop.owner.execute("SELECT outbox.capture('sales', topic => 'orders')")
    assert await problems(shop.dsn) == {}


def test_renamed_table_keeps_emitting_events_when_a_new_table_reuses_its_old_name(shop: Shop) -> None:
    shop.owner.execute("""
        ALTER TABLE orders RENAME TO shadow; SELECT outbox.capture('shadow', topic => 'orders');
        ALTER TABLE shadow RENAME TO orders; CREATE TABLE shadow (LIKE orders INCLUDING ALL)""")
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert shop.lanes() == [("orders.created", "orders:1")]


async def test_table_moved_to_another_schema_and_recreated_is_reported_as_replaced(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    shop.admin.execute("ALTER TABLE orders SET SCHEMA public; CREATE TABLE orders (LIKE public.orders INCLUDING ALL)")
    found = await problems(shop.dsn)
    shop.admin.execute("DROP TABLE public.orders CASCADE")
    assert list(found) == ["replaced"]


def test_snapshot_step_fails_after_the_table_is_swapped(shop: Shop) -> None:
    shop.owner.execute(f"INSERT INTO orders VALUES (1); {CAPTURE} SELECT outbox.snapshot_lock('orders', NULL, true)")
    shop.owner.execute(SWAP)
    with pytest.raises(errors.InvalidTableDefinition, match=r"app\.orders has taken the place of app\.retired"):
        shop.owner.execute("SELECT outbox.snapshot_step('retired', NULL, 2)")


@pytest.mark.parametrize(("parent", "child"), [("orders", "early"), ("all_orders", "early")])
async def test_table_renamed_and_attached_as_a_partition_emits_events_but_is_reported_as_replaced(
    shop: Shop, parent, child
) -> None:
    shop.owner.execute(f"{CAPTURE} ALTER TABLE orders RENAME TO {child}")
    shop.owner.execute(UNDER.format(parent=parent, child=child))
    shop.writer.execute(f"INSERT INTO {parent} VALUES (1), (100)")
    assert shop.lanes() == [("orders.created", "orders:1")]
    assert (await problems(shop.dsn))["replaced"].startswith(f"app.{parent} has replaced app.{child}")
    assert "changes in its other partitions produce no events" in (await problems(shop.dsn))["replaced"]
    follow_hint(shop, f"SELECT outbox.capture('{parent}', topic => 'orders')")
    assert list(await problems(shop.dsn)) == ["missed"]


async def test_table_attached_as_a_partition_is_reported_but_can_still_send_a_snapshot(shop: Shop) -> None:
    shop.owner.execute(f"INSERT INTO orders VALUES (1); {CAPTURE} {UNDER.format(parent='all_orders', child='orders')}")
    shop.writer.execute("INSERT INTO all_orders VALUES (2), (100)")
    assert list(await problems(shop.dsn)) == ["attached"]
    assert "a partition of app.all_orders," in (await problems(shop.dsn))["attached"]
    shop.owner.execute("SELECT outbox.snapshot_lock('orders', NULL, true)")
    shop.owner.execute("SELECT outbox.snapshot_step('orders', NULL, 10)")
    assert [key for _, key in shop.lanes()] == ["orders:2", "orders:1", "orders:2"]
    shop.owner.execute(CAPTURE)
    assert "attached" not in await problems(shop.dsn)


async def test_capturing_an_existing_partition_reports_no_problems(shop: Shop) -> None:
    shop.owner.execute(f"{PARTITIONED} SELECT outbox.capture('low')")
    assert await problems(shop.dsn) == {}


def test_pg_restore_clean_of_a_single_table_removes_its_capture(shop: Shop, postgres: Postgres, tmp_path) -> None:
    shop.owner.execute(f"ALTER TABLE orders ALTER id DROP DEFAULT; {CAPTURE}")
    run_pg_program(postgres, "pg_dump", "--format=custom", f"--file={tmp_path / 'dump'}", shop.dsn)
    restore(postgres, tmp_path / "dump", shop.dsn, "--clean", "--table=orders")
    assert fetch_value(shop.admin, "SELECT count(*) FROM outbox.captures()") == 0


@pytest.mark.parametrize("table", ["", PARTITIONED], ids=["plain", "partitioned"])
def test_redefining_a_capture_keeps_enable_always_on_its_triggers(shop: Shop, table: str) -> None:
    shop.owner.execute(table + CAPTURE)
    for verb in ("insert", "update", "delete"):
        shop.owner.execute(f"ALTER TABLE orders ENABLE ALWAYS TRIGGER outbox_capture_{verb}")
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{id}')")
    assert fetch_value(shop.admin, MODES) == "A"


@pytest.mark.parametrize(
    ("options", "losers"),
    [
        ("topic => 'search', tenant => 'account'", ["billing, ep.*"]),
        ("shape => 'row', tenant => 'account'", ["billing, ep.*"]),
        ("changed => '{total}', tenant => 'account'", []),
    ],
)
def test_redefining_a_capture_warns_about_subscribers_that_would_lose_events(
    new_shop: Shop, options: str, losers: list
) -> None:
    new_shop.admin.execute("""
        INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{orders.deleted}'), ('mail', '{user.*}');
        INSERT INTO outbox.topic VALUES ('orders.created', '', NULL, '{*}', true)""")
    new_shop.owner.execute("SELECT outbox.capture('orders', columns => '{id}', tenant => 'account')")
    messages = warnings(new_shop.owner, f"SELECT outbox.capture('orders', columns => '{{id}}', {options})")
    assert [each.partition(" so ")[2].partition(" will ")[0] for each in messages] == losers


def test_changing_a_topic_without_subscribers_emits_no_warning(shop: Shop) -> None:
    assert warnings(shop.owner, f"{CAPTURE} SELECT outbox.capture('orders', topic => 'search')") == []


@pytest.mark.parametrize("way", ["dropped", "excluded"])
def test_write_error_without_the_outbox_schema_explains_how_to_remove_the_capture(
    new_shop: Shop, postgres: Postgres, new_database: str, tmp_path, way: str
) -> None:
    new_shop.owner.execute(CAPTURE)
    if way == "dropped":
        new_shop.writer.execute("INSERT INTO orders VALUES (1)")
        new_shop.admin.execute("DROP SCHEMA outbox CASCADE")
    else:
        run_pg_program(
            postgres, "pg_dump", "-Fc", "--exclude-schema=outbox", f"--file={tmp_path / 'dump'}", new_shop.dsn
        )
        restore(postgres, tmp_path / "dump", new_database)
        new_shop.dsn = new_database
    writer = new_shop.writer if way == "dropped" else new_shop.connect("capture_writer")
    with pytest.raises(errors.UndefinedTable, match=r'app\.orders is captured with the topic "orders"') as refused:
        writer.execute("INSERT INTO orders VALUES (2)")
    new_shop.connect("capture_outbox").execute(refused.value.diag.message_primary.rpartition(" with ")[2])
    writer.execute("INSERT INTO orders VALUES (2)")


def test_skip_capture_on_a_parent_does_not_affect_an_inheriting_table(shop: Shop) -> None:
    shop.owner.execute(
        f"CREATE TABLE rush (PRIMARY KEY (id)) INHERITS (orders); {CAPTURE} SELECT outbox.capture('rush')"
    )
    shop.owner.execute(
        "SELECT outbox.skip_capture('orders'); INSERT INTO orders VALUES (1); INSERT INTO rush VALUES (2)"
    )
    assert shop.lanes() == [("rush.created", "rush:2")]


async def test_uncaptured_inheriting_table_is_reported(shop: Shop) -> None:
    shop.owner.execute(f"CREATE TABLE rush (PRIMARY KEY (id)) INHERITS (orders); {CAPTURE}")
    assert "not included in snapshots (app.rush)" in (await problems(shop.dsn))["children"]
    shop.owner.execute("SELECT outbox.capture('rush')")
    assert await problems(shop.dsn) == {}


async def test_snapshot_includes_inheriting_tables_that_have_the_capture_triggers(shop: Shop) -> None:
    """Simulates TimescaleDB, which copies a table's row triggers to each of its chunks."""
    shop.owner.execute(
        "CREATE TABLE chunk (PRIMARY KEY (id)) INHERITS (orders); INSERT INTO chunk VALUES (1), (2), (3)"
    )
    shop.owner.execute(CAPTURE)
    for (trigger,) in shop.owner.execute("SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname ~ 'x_capture_'"):
        shop.owner.execute(trigger.replace(" ON app.orders ", " ON app.chunk "))
    assert await problems(shop.dsn) == {}
    shop.owner.execute("SELECT outbox.snapshot_lock('orders', NULL, true)")
    assert any(
        fetch_value(shop.owner, "SELECT finished FROM outbox.snapshot_step('orders', NULL, 2)") for _ in range(5)
    )
    shop.writer.execute("DELETE FROM orders WHERE id = 2")
    assert [(each["op"], each["key"]["id"]) for each in shop.payloads()] == [
        ("snapshot", 1), ("snapshot", 2), ("snapshot", 3), ("deleted", 2),
    ]  # fmt: skip


async def test_suggested_index_for_a_temporal_key_avoids_full_scans_in_snapshot_steps(shop: Shop) -> None:
    if shop.admin.info.server_version < 180000:
        pytest.skip("WITHOUT OVERLAPS needs PostgreSQL 18")
    shop.owner.execute("""
        CREATE TABLE rates (id int4range, "valid at" int4range, PRIMARY KEY (id, "valid at" WITHOUT OVERLAPS));
        INSERT INTO rates SELECT int4range(n, n + 1), '[1,2)' FROM generate_series(1, 2000) n;
        SELECT outbox.capture('rates'); SELECT outbox.snapshot_lock('rates', NULL, true)""")
    read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname ~ '^rates'"

    def rows_read_by_a_step() -> int:
        with shop.owner.transaction():
            before = fetch_value(shop.owner, read)
            shop.owner.execute("SELECT outbox.snapshot_step('rates', NULL, 10)")
            return fetch_value(shop.owner, read) - before

    assert rows_read_by_a_step() >= 2000
    shop.owner.execute((await problems(shop.dsn))["unsorted_key"].rpartition(": ")[2])
    assert rows_read_by_a_step() < 100
    assert "unsorted_key" not in await problems(shop.dsn)


@pytest.mark.long
async def test_logical_replication_target_is_reported_until_its_triggers_are_enabled_always() -> None:
    options = OPTIONS | {"wal_level": "logical"}
    with new_sandbox() as sandbox, Postgres(sandbox, binaries=binaries(MAJOR), options=options, tcp=True) as server:
        source, target = server.dsn(), server.create_database("target")
        await migrate(target)
        with psycopg.connect(source, autocommit=True) as first, psycopg.connect(target, autocommit=True) as second:
            first.execute("CREATE TABLE orders (id int PRIMARY KEY); CREATE PUBLICATION shop FOR TABLE orders")
            second.execute(f"CREATE TABLE orders (id int PRIMARY KEY); {CAPTURE}")
            address = " ".join(f"{key}={value}" for key, value in conninfo_to_dict(source).items())
            second.execute(
                f"CREATE SUBSCRIPTION shop CONNECTION '{address}' PUBLICATION shop"
                " WITH (create_slot = false, enabled = false, slot_name = NONE)"
            )
            second.execute((await problems(target))["replicated"].rpartition(": ")[2])
            assert (await problems(target), fetch_value(second, MODES)) == ({}, "A")


@pytest.mark.long
async def test_migrate_upgrades_the_trigger_functions_of_an_existing_capture(new_database: str) -> None:
    await migrate(new_database, load_migrations()[:51])
    with psycopg.connect(new_database, autocommit=True) as session:
        session.execute(f"CREATE TABLE orders (id int PRIMARY KEY); {CAPTURE} INSERT INTO orders VALUES (1)")
        await migrate(new_database)
        session.execute(f"INSERT INTO orders VALUES (2); {SWAP}; DELETE FROM retired WHERE id = 1")
        assert json.loads(fetch_value(session, "SELECT json_agg(destination ORDER BY id)::text FROM outbox.job")) == [
            None, None, "capture-fault",
        ]  # fmt: skip
