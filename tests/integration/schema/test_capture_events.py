"""What the events of a captured table contain."""
# ruff: noqa: S608

import hashlib

import pytest

from tests.support.schema.captured import Shop, fetch_value

ORDERS = {"schema": "app", "table": "orders"}
NEW = {"id": 1, "status": "new", "total": 5, "account": None}
PAID = NEW | {"status": "paid"}
LIFE = "INSERT INTO orders VALUES (1, 'new', 5); UPDATE orders SET status = 'paid'; DELETE FROM orders"


def test_one_statement_gives_a_table_three_topics_and_each_row_a_lane(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders')")
    shop.writer.execute(LIFE)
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
def test_each_shape_has_its_payloads(shop: Shop, shape: str) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', shape => %s)", [shape])
    shop.writer.execute(LIFE)
    assert [event.text and event.payload for event in shop.events()] == SHAPES[shape]


@pytest.mark.parametrize("key", ["k", "k" * 301], ids=["short key", "long key"])
def test_an_update_has_the_same_event_without_options_as_with_all_columns(shop: Shop, key: str) -> None:
    shop.owner.execute("ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD PRIMARY KEY (account)")
    shop.owner.execute("INSERT INTO orders VALUES (1, 'new', 5, %s)", [key])
    seen = []
    for columns in (None, list(NEW)):
        shop.owner.execute("SELECT outbox.capture('orders', columns => %s)", [columns])
        shop.writer.execute("UPDATE orders SET status = NULL, total = 6; UPDATE orders SET status = 'new', total = 5")
        seen.append(shop.events())
    assert len(seen[0]) == 2
    assert seen[0] == seen[1]


def test_a_second_call_replaces_the_definition(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders'); SELECT outbox.capture('orders', 'sale', shape => 'key')")
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert shop.events() == [("sale.created", "sale:1", None, None, '{"id": 1}')]


def test_stop_capture_ends_the_events_and_says_whether_there_were_any(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders')")
    assert [fetch_value(shop.owner, "SELECT outbox.stop_capture('orders')") for _ in range(2)] == [True, False]
    shop.writer.execute(LIFE)
    assert shop.events() == []
    assert fetch_value(shop.owner, "SELECT count(*) FROM pg_trigger WHERE tgrelid = 'orders'::regclass") == 0


def test_a_composite_key_is_an_array_in_the_order_of_the_primary_key(shop: Shop) -> None:
    shop.owner.execute("CREATE TABLE line (a int, b text, PRIMARY KEY (b, a)); SELECT outbox.capture('line')")
    shop.writer.execute("INSERT INTO line VALUES (1, 'x'); UPDATE line SET a = 2")
    assert [(event.entity_key, event.payload["op"], event.payload["key"]) for event in shop.events()] == [
        ('line:["x", 1]', "created", {"a": 1, "b": "x"}),
        ('line:["x", 1]', "deleted", {"a": 1, "b": "x"}),
        ('line:["x", 2]', "created", {"a": 2, "b": "x"}),
    ]


def test_a_long_key_is_hashed_and_fits_with_the_longest_topic(shop: Shop) -> None:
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
def test_an_update_makes_an_event_only_if_a_chosen_column_changes(
    shop: Shop, definition: str, change: str, old: list
) -> None:
    shop.owner.execute(f"INSERT INTO orders VALUES (1, 'new', 5); SELECT outbox.capture('orders'{definition})")
    shop.writer.execute(f"UPDATE orders SET {change}")
    assert [payload["old"] for payload in shop.payloads()] == old


@pytest.mark.parametrize("definition", ["", ", changed => '{total}'"])
def test_a_changed_key_is_a_delete_and_a_create(shop: Shop, definition: str) -> None:
    shop.owner.execute(f"INSERT INTO orders VALUES (1, 'new', 5); SELECT outbox.capture('orders'{definition})")
    shop.writer.execute("UPDATE orders SET id = 2, status = 'paid'")
    assert [(event.entity_key, event.payload) for event in shop.events()] == [
        ("orders:1", ORDERS | {"op": "deleted", "key": {"id": 1}, "row": NEW}),
        ("orders:2", ORDERS | {"op": "created", "key": {"id": 2}, "row": PAID | {"id": 2}}),
    ]


def test_a_row_that_changes_its_tenant_shows_neither_tenant_the_values_of_the_other(shop: Shop) -> None:
    shop.owner.execute("INSERT INTO orders VALUES (1, 'of a', 5, 'a')")
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{status}', tenant => 'account')")
    shop.writer.execute("UPDATE orders SET account = 'b', status = 'of b'")
    assert [(event.tenant, event.payload) for event in shop.events()] == [
        ("a", ORDERS | {"op": "deleted", "key": {"id": 1}, "row": {"status": "of a"}}),
        ("b", ORDERS | {"op": "created", "key": {"id": 1}, "row": {"status": "of b"}}),
    ]


@pytest.mark.parametrize("shape", SHAPES)
def test_with_columns_nothing_else_leaves(shop: Shop, shape: str) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', NULL, '{status}', '{status,account}', 'account', %s)", [shape])
    shop.owner.execute("ALTER TABLE orders ADD later text DEFAULT 'secret'")
    shop.writer.execute("INSERT INTO orders VALUES (1, 'new', 777, 'secret')")
    shop.writer.execute("UPDATE orders SET status = 'paid', total = 7777, later = 'secret 2'; DELETE FROM orders")
    texts = [event.text for event in shop.events()]
    assert len(texts) == 3
    assert [text for text in texts if "secret" in text or "777" in text] == []


def test_a_snapshot_sends_a_row_to_the_subscribers_or_to_one_destination(shop: Shop) -> None:
    shop.owner.execute("INSERT INTO orders VALUES (1, 'new', 5); SELECT outbox.capture('orders')")
    shop.owner.execute("SELECT outbox.capture_snapshot(t.*), outbox.capture_snapshot(t.*, 'search') FROM orders t")
    payload = ORDERS | {"op": "snapshot", "key": {"id": 1}, "row": NEW}
    assert [(*event[:4], event.payload) for event in shop.events()] == [
        ("orders.created", "orders:1", None, destination, payload) for destination in (None, "search")
    ]


def test_the_example_is_the_payload_of_an_insert_and_writes_nothing(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', columns => '{id,total}', as_text => '{id}')")
    shop.writer.execute("INSERT INTO orders VALUES (1, 'new', 5)")
    shop.owner.execute("SET default_transaction_read_only = on")
    example = fetch_value(shop.owner, "SELECT outbox.capture_example(t.*)::text FROM orders t")
    assert [event.text for event in shop.events()] == [example]


def test_an_empty_table_has_an_example(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', shape => 'row')")
    example = fetch_value(shop.owner, "SELECT outbox.capture_example(jsonb_populate_record(NULL::orders, '{}'))")
    assert example == dict.fromkeys(NEW)


def test_captures_lists_the_definitions(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', 'sale', '{id,total}', '{status}', 'account', 'row', '{id}')")
    assert shop.owner.execute("SELECT * FROM outbox.captures()").fetchall() == [
        ("orders", "sale", ["id"], ["id", "total"], ["status"], "account", "row", ["id"], True, [], True)
    ]
