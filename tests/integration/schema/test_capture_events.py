"""The topics, entity keys and payloads of the events that a captured table emits."""
# ruff: noqa: S608

import hashlib

import pytest

from tests.support.schema.captured import Shop, fetch_value

ORDERS = {"schema": "app", "table": "orders"}
NEW = {"id": 1, "status": "new", "total": 5, "account": None}
PAID = NEW | {"status": "paid"}
INSERT_UPDATE_DELETE = "INSERT INTO orders VALUES (1, 'new', 5); UPDATE orders SET status = 'paid'; DELETE FROM orders"


def test_capture_emits_created_updated_and_deleted_events_with_one_entity_key_per_row(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders')")
    shop.writer.execute(INSERT_UPDATE_DELETE)
    assert shop.lanes() == [(f"orders.{op}", "orders:1") for op in ("created", "updated", "deleted")]


SHAPES = {
    "change": [
        ORDERS | {"op": "created", "key": {"id": 1}, "row": NEW},
        ORDERS | {"op": "updated", "key": {"id": 1}, "row": PAID, "old": {"status": "new"}},
        ORDERS | {"op": "deleted", "key": {"id": 1}, "row": PAID},
    ],
    "row": [NEW, PAID, ""],
    "key": [{"id": 1}] * 3,
    "supabase": [
        ORDERS | {"type": "INSERT", "record": NEW, "old_record": None},
        ORDERS | {"type": "UPDATE", "record": PAID, "old_record": NEW},
        ORDERS | {"type": "DELETE", "record": None, "old_record": PAID},
    ],
}


@pytest.mark.parametrize("shape", SHAPES)
def test_payloads_match_the_shape_option(shop: Shop, shape: str) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', shape => %s)", [shape])
    shop.writer.execute(INSERT_UPDATE_DELETE)
    assert [event.text and event.payload for event in shop.events()] == SHAPES[shape]


@pytest.mark.parametrize("key", ["k", "k" * 301], ids=["short key", "long key"])
def test_update_event_is_the_same_without_the_columns_option_as_with_all_columns_listed(shop: Shop, key: str) -> None:
    shop.owner.execute("ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD PRIMARY KEY (account)")
    shop.owner.execute("INSERT INTO orders VALUES (1, 'new', 5, %s)", [key])
    seen = []
    for columns in (None, list(NEW)):
        shop.owner.execute("SELECT outbox.capture('orders', columns => %s)", [columns])
        shop.writer.execute("UPDATE orders SET status = NULL, total = 6; UPDATE orders SET status = 'new', total = 5")
        seen.append(shop.events())
    assert len(seen[0]) == 2
    assert seen[0] == seen[1]


def test_calling_capture_again_replaces_the_definition(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders'); SELECT outbox.capture('orders', 'sale', shape => 'key')")
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert shop.events() == [("sale.created", "sale:1", None, None, '{"id": 1}')]


def test_stop_capture_drops_the_triggers_and_returns_whether_the_table_was_captured(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders')")
    assert [fetch_value(shop.owner, "SELECT outbox.stop_capture('orders')") for _ in range(2)] == [True, False]
    shop.writer.execute(INSERT_UPDATE_DELETE)
    assert shop.events() == []
    assert fetch_value(shop.owner, "SELECT count(*) FROM pg_trigger WHERE tgrelid = 'orders'::regclass") == 0


def test_entity_key_of_a_composite_key_is_an_array_in_primary_key_order(shop: Shop) -> None:
    shop.owner.execute("CREATE TABLE line (a int, b text, PRIMARY KEY (b, a)); SELECT outbox.capture('line')")
    shop.writer.execute("INSERT INTO line VALUES (1, 'x'); UPDATE line SET a = 2")
    assert [(event.entity_key, event.payload["op"], event.payload["key"]) for event in shop.events()] == [
        ('line:["x", 1]', "created", {"a": 1, "b": "x"}),
        ('line:["x", 1]', "deleted", {"a": 1, "b": "x"}),
        ('line:["x", 2]', "created", {"a": 2, "b": "x"}),
    ]


def test_key_over_300_bytes_is_hashed_so_the_entity_key_fits_with_the_longest_topic(shop: Shop) -> None:
    topic = "t" * 200
    shop.owner.execute(f"CREATE TABLE page (url text PRIMARY KEY); SELECT outbox.capture('page', '{topic}')")
    shop.writer.execute("INSERT INTO page VALUES (''), (repeat('x', 300)), (repeat('x', 301))")
    hashed = "sha256-" + hashlib.sha256(b"x" * 301).hexdigest()
    assert [(event.entity_key, event.payload["key"]["url"]) for event in shop.events()] == [
        (f"{topic}:", ""),
        (f"{topic}:{'x' * 300}", "x" * 300),
        (f"{topic}:{hashed}", "x" * 301),
    ]


@pytest.mark.parametrize(
    ("definition", "change", "old"),
    [
        ("", "total = total", []),
        (", columns => '{status}'", "total = 6", []),
        (", columns => '{status}'", "total = 6, status = NULL", [{"status": "new"}]),
        (", changed => '{account,status}'", "total = 6", []),
        (", changed => '{account,status}'", "total = 6, account = 'a'", [{"total": 5, "account": None}]),
        (", columns => '{status}', changed => '{total}'", "total = 6", [{}]),
    ],
)
def test_update_emits_an_event_only_if_a_watched_column_changes(
    shop: Shop, definition: str, change: str, old: list
) -> None:
    shop.owner.execute(f"INSERT INTO orders VALUES (1, 'new', 5); SELECT outbox.capture('orders'{definition})")
    shop.writer.execute(f"UPDATE orders SET {change}")
    assert [payload["old"] for payload in shop.payloads()] == old


@pytest.mark.parametrize("definition", ["", ", changed => '{total}'"])
def test_primary_key_update_emits_a_deleted_and_a_created_event(shop: Shop, definition: str) -> None:
    shop.owner.execute(f"INSERT INTO orders VALUES (1, 'new', 5); SELECT outbox.capture('orders'{definition})")
    shop.writer.execute("UPDATE orders SET id = 2, status = 'paid'")
    assert [(event.entity_key, event.payload) for event in shop.events()] == [
        ("orders:1", ORDERS | {"op": "deleted", "key": {"id": 1}, "row": NEW}),
        ("orders:2", ORDERS | {"op": "created", "key": {"id": 2}, "row": PAID | {"id": 2}}),
    ]


def test_moving_a_row_to_another_tenant_does_not_leak_values_between_the_tenants(shop: Shop) -> None:
    shop.owner.execute("INSERT INTO orders VALUES (1, 'of a', 5, 'a')")
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{status}', tenant => 'account')")
    shop.writer.execute("UPDATE orders SET account = 'b', status = 'of b'")
    assert [(event.tenant, event.payload) for event in shop.events()] == [
        ("a", ORDERS | {"op": "deleted", "key": {"id": 1}, "row": {"status": "of a"}}),
        ("b", ORDERS | {"op": "created", "key": {"id": 1}, "row": {"status": "of b"}}),
    ]


@pytest.mark.parametrize("shape", SHAPES)
def test_columns_option_keeps_unlisted_columns_out_of_every_payload_shape(shop: Shop, shape: str) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', NULL, '{status}', '{status,account}', 'account', %s)", [shape])
    shop.owner.execute("ALTER TABLE orders ADD later text DEFAULT 'secret'")
    shop.writer.execute("INSERT INTO orders VALUES (1, 'new', 777, 'secret')")
    shop.writer.execute("UPDATE orders SET status = 'paid', total = 7777, later = 'secret 2'; DELETE FROM orders")
    texts = [event.text for event in shop.events()]
    assert len(texts) == 3
    assert [text for text in texts if "secret" in text or "777" in text] == []


def test_capture_snapshot_sends_a_row_to_all_subscribers_or_to_one_destination(shop: Shop) -> None:
    shop.owner.execute("INSERT INTO orders VALUES (1, 'new', 5); SELECT outbox.capture('orders')")
    shop.owner.execute("SELECT outbox.capture_snapshot(t.*), outbox.capture_snapshot(t.*, 'search') FROM orders t")
    payload = ORDERS | {"op": "snapshot", "key": {"id": 1}, "row": NEW}
    assert [(*event[:4], event.payload) for event in shop.events()] == [
        ("orders.created", "orders:1", None, destination, payload) for destination in (None, "search")
    ]


def test_capture_example_returns_the_insert_payload_in_a_read_only_transaction(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{id,total}', as_text => '{id}')")
    shop.writer.execute("INSERT INTO orders VALUES (1, 'new', 5)")
    shop.owner.execute("SET default_transaction_read_only = on")
    example = fetch_value(shop.owner, "SELECT outbox.capture_example(t.*)::text FROM orders t")
    assert [event.text for event in shop.events()] == [example]


def test_capture_example_works_for_an_empty_table(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', shape => 'row')")
    example = fetch_value(shop.owner, "SELECT outbox.capture_example(jsonb_populate_record(NULL::orders, '{}'))")
    assert example == dict.fromkeys(NEW)


def test_captures_function_lists_each_capture_with_its_options(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', 'sale', '{id,total}', '{status}', 'account', 'row', '{id}')")
    assert shop.owner.execute("SELECT * FROM outbox.captures()").fetchall() == [
        ("orders", "sale", ["id"], ["id", "total"], ["status"], "account", "row", ["id"], True, [], True)
    ]
