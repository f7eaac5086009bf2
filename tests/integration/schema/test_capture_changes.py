"""A captured table stays writable after any schema change, and when a row cannot be sent as a normal event."""
# ruff: noqa: S608

import pytest
from psycopg import errors

from tests.support.schema.captured import PARTITIONED, Shop, fetch_value

FAULT = "capture-fault"
ORDERS = {"schema": "app", "table": "orders"}
FOR_TENANTS = "SELECT outbox.capture('orders', columns => '{status}', tenant => 'account')"
WITH_DOCUMENT = "ALTER TABLE orders ADD document json;"
LARGE = "to_json(repeat('x', 1048576))"
NO_JSON = r"""'"\u0000"'"""
REASONS = {
    LARGE: "the payload would exceed 1 MiB",
    NO_JSON: "a value cannot become JSON: unsupported Unicode escape sequence",
    "'1e999999'": "a value cannot become JSON: SQLSTATE 22003",
}
UNSENDABLE = pytest.mark.parametrize("value", [LARGE, NO_JSON, "'1e999999'"], ids=["large", "zero byte", "huge number"])


@pytest.mark.parametrize("table", ["", PARTITIONED], ids=["plain", "partitioned"])
@pytest.mark.parametrize(
    ("change", "row"),
    [
        ("ADD later int DEFAULT 7", {"total": 5, "later": 7}),
        ("DROP total", {}),
        ("RENAME total TO amount", {"amount": 5}),
        ("ALTER total TYPE text", {"total": "5"}),
        ("DROP total, ADD total text DEFAULT 'again'", {"total": "again"}),
    ],
)
def test_events_reflect_an_added_dropped_renamed_or_retyped_column(
    shop: Shop, table: str, change: str, row: dict
) -> None:
    shop.owner.execute(f"{table} ALTER TABLE orders DROP account; SELECT outbox.capture('orders')")
    # These writes make the writer's session cache the trigger functions' plans for the old columns.
    shop.writer.execute("INSERT INTO orders VALUES (1, 'draft', 5); UPDATE orders SET status = 'new'")
    shop.owner.execute(f"ALTER TABLE orders {change}")
    shop.writer.execute("UPDATE orders SET status = 'paid'; DELETE FROM orders")
    *_, updated, deleted = shop.payloads()
    assert updated["old"] == {"status": "new"}
    assert updated["row"] == deleted["row"] == {"id": 1, "status": "paid"} | row


def test_key_tenant_and_captured_columns_can_change_type(shop: Shop) -> None:
    shop.owner.execute(f"INSERT INTO orders VALUES (1, '2', 5, '3'); {FOR_TENANTS}")
    shop.owner.execute(
        "ALTER TABLE orders ALTER id TYPE bigint, ALTER status TYPE int USING 2, ALTER account TYPE int USING 3"
    )
    shop.writer.execute("UPDATE orders SET status = 4")
    assert [(*each[:4], each.payload["row"]) for each in shop.events()] == [
        ("orders.updated", "orders:1", "3", None, {"status": 4})
    ]


def test_renamed_table_keeps_its_topic_and_entity_keys(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders'); ALTER TABLE orders RENAME TO sales")
    shop.writer.execute("INSERT INTO sales VALUES (1)")
    assert [(*each[:4], each.payload["table"]) for each in shop.events()] == [
        ("orders.created", "orders:1", None, None, "orders")
    ]
    assert fetch_value(shop.owner, "SELECT tbl::text FROM outbox.captures()") == "sales"


def test_transaction_can_change_rows_and_then_alter_the_captured_table(shop: Shop) -> None:
    shop.owner.execute("INSERT INTO orders VALUES (1), (2); SELECT outbox.capture('orders')")
    with shop.owner.transaction():
        shop.owner.execute(
            "INSERT INTO orders VALUES (3); DELETE FROM orders WHERE id > 1; UPDATE orders SET total = 0"
        )
        shop.owner.execute("ALTER TABLE orders ALTER total SET NOT NULL, ALTER total TYPE bigint, DROP status")
        shop.owner.execute("CREATE INDEX ON orders (total); UPDATE orders SET total = 1")
    assert [each["op"] for each in shop.payloads()] == ["created", "deleted", "deleted", "updated", "updated"]


def test_dropping_a_captured_table_makes_its_topic_available_again(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders'); DROP TABLE orders")
    shop.owner.execute("CREATE TABLE sales (id int PRIMARY KEY); SELECT outbox.capture('sales', 'orders')")
    assert fetch_value(shop.owner, "SELECT tbl::text FROM outbox.captures()") == "sales"


def test_captured_table_cannot_be_attached_to_a_captured_parent_until_stop_capture(shop: Shop) -> None:
    attach = "ALTER TABLE orders ATTACH PARTITION low DEFAULT"
    shop.owner.execute(f"{PARTITIONED} ALTER TABLE orders DETACH PARTITION low")
    shop.owner.execute("SELECT outbox.capture('orders'), outbox.capture('low')")
    with pytest.raises(errors.DuplicateObject, match="outbox_capture_delete"):
        shop.owner.execute(attach)
    shop.owner.execute(f"SELECT outbox.stop_capture('low'); {attach}; INSERT INTO low (id) VALUES (1)")
    assert shop.lanes() == [("orders.created", "orders:1")]


def test_columns_may_have_the_same_names_as_trigger_variables(shop: Shop) -> None:
    shop.owner.execute('CREATE TABLE odd ("new" int PRIMARY KEY, "old" int, n int, key int)')
    shop.owner.execute("SELECT outbox.capture('odd', shape => 'row')")
    shop.writer.execute("INSERT INTO odd VALUES (1, 2, 3, 4); UPDATE odd SET n = 5")
    assert shop.payloads() == [{"new": 1, "old": 2, "n": n, "key": 4} for n in (3, 5)]


@pytest.mark.parametrize("change", ["DROP total", "RENAME total TO amount"])
def test_missing_captured_column_is_omitted_from_events_and_listed_as_missing(shop: Shop, change: str) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{status,total}', as_text => '{total}')")
    shop.owner.execute(f"ALTER TABLE orders {change}")
    shop.writer.execute("INSERT INTO orders VALUES (1, 'new')")
    assert [(each.destination, each.payload["row"]) for each in shop.events()] == [(None, {"status": "new"})]
    assert fetch_value(shop.owner, "SELECT missing FROM outbox.captures()") == ["total"]


@pytest.mark.parametrize("columns", [None, ["status"]])
def test_any_row_change_emits_an_event_if_the_changed_option_names_a_missing_column(
    shop: Shop, columns: list | None
) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', columns => %s, changed => '{total}')", [columns])
    shop.owner.execute("ALTER TABLE orders RENAME total TO amount; INSERT INTO orders VALUES (1, 'new', 5)")
    shop.writer.execute("UPDATE orders SET amount = 6; UPDATE orders SET amount = 6")
    assert [each["op"] for each in shop.payloads()] == ["created", "updated"]


def test_any_row_change_emits_an_event_if_the_columns_option_names_a_missing_column(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{status,total}')")
    shop.owner.execute("ALTER TABLE orders RENAME total TO amount; INSERT INTO orders VALUES (1, 'new', 5)")
    shop.writer.execute("UPDATE orders SET amount = 6; UPDATE orders SET amount = 6")
    assert [each["op"] for each in shop.payloads()] == ["created", "updated"]


@pytest.mark.parametrize("key", ["id", "status, id"])
def test_renamed_key_column_routes_jobs_to_capture_fault_until_the_table_is_recaptured(shop: Shop, key: str) -> None:
    shop.owner.execute(f"ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD PRIMARY KEY ({key})")
    shop.owner.execute("SELECT outbox.capture('orders'); ALTER TABLE orders RENAME id TO number")
    shop.writer.execute("INSERT INTO orders VALUES (1, 'new'); UPDATE orders SET total = 1")
    assert [(each.entity_key, each.destination) for each in shop.events()] == [(None, FAULT)] * 2
    shop.owner.execute("SELECT outbox.capture('orders'); SELECT outbox.capture_snapshot(t.*) FROM orders t")
    assert [(each.destination, each.payload["key"]["number"]) for each in shop.events()] == [(None, 1)]


@pytest.mark.parametrize(
    ("account", "tenant", "destination"),
    [("", None, FAULT), ("é" * 128, None, FAULT), ("a" * 255, "a" * 255, None), (None, None, None)],
    ids=["empty", "too long", "longest", "null"],
)
def test_empty_or_too_long_tenant_routes_the_job_to_capture_fault(shop: Shop, account, tenant, destination) -> None:
    shop.owner.execute(FOR_TENANTS)
    shop.writer.execute("INSERT INTO orders (account) VALUES (%s)", [account])
    shop.owner.execute("SELECT outbox.capture_snapshot(t.*) FROM orders t")
    assert [(each.tenant, each.destination) for each in shop.events()] == [(tenant, destination)] * 2


def test_missing_tenant_column_routes_jobs_to_capture_fault(shop: Shop) -> None:
    shop.owner.execute(f"{FOR_TENANTS}; ALTER TABLE orders RENAME account TO customer")
    shop.writer.execute("INSERT INTO orders (customer) VALUES ('acme'); UPDATE orders SET status = 'paid'")
    assert [(each.tenant, each.destination) for each in shop.events()] == [(None, FAULT)] * 2


def test_correcting_an_invalid_tenant_sends_a_created_event_to_the_new_tenant(shop: Shop) -> None:
    shop.owner.execute(f"INSERT INTO orders (account) VALUES (''); {FOR_TENANTS}")
    shop.writer.execute("UPDATE orders SET account = 'acme'")
    assert [each[:4] for each in shop.events()] == [
        ("orders.deleted", "orders:1", None, FAULT),
        ("orders.created", "orders:1", "acme", None),
    ]


def test_dropping_the_definition_trigger_routes_jobs_to_capture_fault(shop: Shop) -> None:
    shop.owner.execute(f"{FOR_TENANTS}; DROP TRIGGER outbox_capture ON orders")
    shop.writer.execute("INSERT INTO orders (account) VALUES ('acme')")
    assert [each[:4] for each in shop.events()] == [("orders.created", "orders:1", None, FAULT)]


@UNSENDABLE
def test_unsendable_row_is_replaced_by_its_key_and_the_omitted_flag(shop: Shop, value: str) -> None:
    shop.owner.execute(f"{WITH_DOCUMENT} SELECT outbox.capture('orders')")
    shop.writer.execute(f"INSERT INTO orders (document) VALUES ({value})")
    shop.writer.execute("UPDATE orders SET total = 1; UPDATE orders SET total = 1; UPDATE orders SET id = 2")
    why = {"omitted_because": REASONS[value]}
    assert [(each.entity_key, each.destination, each.payload) for each in shop.events()] == [
        (f"orders:{key}", None, ORDERS | {"op": op, "key": {"id": key}, "omitted": True} | why)
        for op, key in [("created", 1), ("updated", 1), ("deleted", 1), ("created", 2)]
    ]


@pytest.mark.parametrize("value", [LARGE, NO_JSON], ids=["large", "zero byte"])
@pytest.mark.parametrize(
    ("shape", "expected"),
    [
        ("row", [(FAULT, ORDERS | {"op": "created", "key": {"id": 1}, "omitted": True}), (None, "")]),
        ("key", [(None, {"id": 1})] * 2),
        (
            "supabase",
            [
                (None, ORDERS | {"type": "INSERT", "record": {"id": 1}, "old_record": None, "omitted": True}),
                (None, ORDERS | {"type": "DELETE", "record": None, "old_record": {"id": 1}, "omitted": True}),
            ],
        ),
    ],
)
def test_unsendable_row_is_omitted_in_the_row_key_and_supabase_shapes(
    shop: Shop, value: str, shape: str, expected: list
) -> None:
    shop.owner.execute(f"{WITH_DOCUMENT} SELECT outbox.capture('orders', shape => '{shape}')")
    shop.writer.execute(f"INSERT INTO orders (document) VALUES ({value}); DELETE FROM orders")
    why = {"omitted_because": REASONS[value]}
    expected = [(destination, each | why if "omitted" in each else each) for destination, each in expected]
    assert [(each.destination, each.text and each.payload) for each in shop.events()] == expected


def test_payload_of_exactly_1_mib_is_sent_and_a_larger_payload_goes_to_capture_fault(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{status}', shape => 'row')")
    room = 2**20 - len('{"status": ""}')
    shop.writer.execute("INSERT INTO orders (status) VALUES (repeat('x', %s)), (repeat('x', %s))", [room, room + 1])
    assert [each.destination for each in shop.events()] == [None, FAULT]


def test_fixing_an_unsendable_row_sends_the_new_row_without_old_values(shop: Shop) -> None:
    shop.owner.execute(f"{WITH_DOCUMENT} INSERT INTO orders (document) VALUES ({NO_JSON})")
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{document}')")
    shop.writer.execute("UPDATE orders SET document = '1'")
    assert [(each["row"], each["old"]) for each in shop.payloads()] == [({"document": 1}, None)]


@UNSENDABLE
def test_unsendable_value_in_an_uncaptured_column_does_not_affect_events(shop: Shop, value: str) -> None:
    shop.owner.execute(WITH_DOCUMENT + FOR_TENANTS)
    shop.writer.execute(f"INSERT INTO orders VALUES (1, 'new', 5, 'acme', {value})")
    shop.writer.execute("UPDATE orders SET total = 6; UPDATE orders SET status = 'paid'")
    assert [(each.tenant, each.payload["row"], each.payload.get("old")) for each in shop.events()] == [
        ("acme", {"status": "new"}, None),
        ("acme", {"status": "paid"}, {"status": "new"}),
    ]


def test_changed_option_detects_changes_in_a_column_that_cannot_be_converted_to_json(shop: Shop) -> None:
    shop.owner.execute(f"{WITH_DOCUMENT} INSERT INTO orders (document) VALUES ({NO_JSON})")
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{status}', changed => '{document}')")
    shop.writer.execute(r"""UPDATE orders SET document = '"other \u0000"'""")
    assert shop.lanes() == [("orders.updated", "orders:1")]


@pytest.mark.parametrize(("failure", "state"), [("RAISE 'a secret'", "P0001"), ("ASSERT false", "P0004")])
def test_failing_json_cast_omits_the_row_and_reports_only_the_sqlstate(shop: Shop, failure: str, state: str) -> None:
    shop.owner.execute(f"""
        CREATE TYPE mood AS ENUM ('bad');
        CREATE FUNCTION refuse(mood) RETURNS json LANGUAGE plpgsql AS $$ BEGIN {failure}; END $$;
        CREATE CAST (mood AS json) WITH FUNCTION refuse(mood);
        ALTER TABLE orders ADD m mood; SELECT outbox.capture('orders')""")
    shop.writer.execute("INSERT INTO orders (m) VALUES ('bad')")
    why = f"a value cannot become JSON: SQLSTATE {state}"
    assert shop.payloads() == [ORDERS | {"op": "created", "key": {"id": 1}, "omitted": True, "omitted_because": why}]


def test_nested_arrays_stay_nested_in_keys_rows_and_old_values(shop: Shop) -> None:
    shop.owner.execute("CREATE TABLE grid (a int[], b int, cells int[], PRIMARY KEY (a, b))")
    shop.owner.execute("SELECT outbox.capture('grid', as_text => '{cells}')")
    shop.writer.execute("INSERT INTO grid VALUES ('{{1},{2}}', 3, '{{4,NULL}}'); UPDATE grid SET cells = '{}'")
    _, event = shop.events()
    key = {"a": [[1], [2]], "b": 3}
    assert event.entity_key == "grid:[[[1], [2]], 3]"
    assert [event.payload[part] for part in ("key", "row", "old")] == [
        key,
        key | {"cells": []},
        {"cells": [["4", None]]},
    ]
