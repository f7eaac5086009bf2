"""Argument validation in `outbox.capture`, the output of `outbox.captures`, and `outbox.skip_capture`."""
# ruff: noqa: S608

from concurrent.futures import ThreadPoolExecutor

import pytest
from psycopg import Error, errors

from tests.support.schema.captured import PARTITIONED, Shop, fetch_value
from tests.support.waiting import eventually_sync

CAPTURE = "SELECT outbox.capture('orders');"
SKIP = "SELECT outbox.skip_capture('orders');"


@pytest.mark.parametrize(
    ("before", "arguments", "expected"),
    [
        ("", "NULL", "NULL cannot be captured"),
        ("CREATE VIEW v AS SELECT 1", "'v'", "app.v cannot be captured"),
        ("CREATE TEMP TABLE t (id int PRIMARY KEY)", "'t'", "t cannot be captured"),
        ("", "'outbox.job'", "outbox.job cannot be captured"),
        ("CREATE TABLE t (id int UNIQUE)", "'t'", "app.t needs a primary key"),
        ("CREATE TABLE t (id int PRIMARY KEY DEFERRABLE)", "'t'", "a primary key that is not deferrable"),
        ('CREATE TABLE "a b" (id int PRIMARY KEY)', """'"a b"'""", '"a b" cannot be the topic'),
        *(
            ("", f"'orders', {topic}", "cannot be the topic")
            for topic in ("''", "'a:b'", "'a*'", "'é'", r"E'a\n'", "repeat('a', 201)", "'relay'", "'relay.job'")
        ),
        ("", "'orders', shape => 'Row'", 'there is no shape "Row"'),
        ("", "'orders', tenant => 'account'", "a tenant needs a list of columns"),
        ("", "'orders', columns => '{id}', tenant => 'Account'", 'no column "Account", which tenant names'),
        ("", "'orders', columns => '{id,ctid}'", 'no column "ctid", which columns names'),
        ("", "'orders', changed => '{gone}'", 'no column "gone", which changed names'),
        ("", "'orders', as_text => '{gone}'", 'no column "gone", which as_text names'),
        *(
            ("", f"'orders', columns => '{names}'", "columns must be a flat list")
            for names in ("{}", "{id,NULL}", "{{id},{status}}", "[0:0]={id}")
        ),
        (
            f"{CAPTURE} CREATE TABLE t (id int PRIMARY KEY)",
            "'t', 'orders'",
            'app.orders has the topic "orders" already',
        ),
        (PARTITIONED + CAPTURE, "'low'", "app.low shares rows with app.orders"),
        (f"{PARTITIONED} SELECT outbox.capture('low')", "'orders'", "app.orders shares rows with app.low"),
    ],
)
def test_invalid_capture_definition_is_rejected_with_the_reason(
    shop: Shop, before: str, arguments: str, expected: str
) -> None:
    shop.owner.execute(before)
    with pytest.raises(Error) as refused:
        shop.owner.execute(f"SELECT outbox.capture({arguments})")
    assert expected in (refused.value.diag.message_primary or "")
    assert refused.value.diag.message_hint or refused.value.diag.message_detail


def test_topic_that_only_starts_with_the_letters_relay_is_not_treated_as_reserved(shop: Shop) -> None:
    shop.owner.execute("SELECT outbox.capture('orders', 'relays')")
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert shop.lanes() == [("relays.created", "relays:1")]


@pytest.mark.parametrize(
    ("level", "error"), [("READ COMMITTED", errors.DuplicateObject), ("REPEATABLE READ", errors.SerializationFailure)]
)
def test_second_of_two_concurrent_captures_with_the_same_topic_fails(new_shop: Shop, level: str, error: type) -> None:
    shop, second = new_shop, new_shop.connect("capture_owner")
    shop.owner.execute("CREATE TABLE sales (id int PRIMARY KEY)")
    waits = f"SELECT pg_blocking_pids({second.info.backend_pid}) <> '{{}}'"
    shop.owner.execute(f"BEGIN; {CAPTURE}")
    with ThreadPoolExecutor() as pool:
        late = pool.submit(second.execute, f"BEGIN ISOLATION LEVEL {level}; SELECT outbox.capture('sales', 'orders')")
        eventually_sync(lambda: late.done() or fetch_value(shop.admin, waits))
        shop.owner.execute("COMMIT")
    assert isinstance(late.exception(), error)
    assert fetch_value(shop.owner, "SELECT tbl::text FROM outbox.captures()") == "orders"


def test_hint_for_a_missing_create_privilege_contains_a_statement_that_fixes_the_error(new_shop: Shop) -> None:
    shop = new_shop
    shop.admin.execute(f"REVOKE CREATE ON DATABASE {shop.admin.info.dbname} FROM capture_outbox")
    with pytest.raises(errors.InsufficientPrivilege) as refused:
        shop.owner.execute(CAPTURE)
    shop.admin.execute((refused.value.diag.message_hint or "").partition("run: ")[2])
    shop.owner.execute(CAPTURE)
    shop.writer.execute("INSERT INTO orders VALUES (1)")
    assert shop.lanes() == [("orders.created", "orders:1")]


@pytest.mark.parametrize(
    "damage",
    [
        "ALTER TABLE orders DISABLE TRIGGER outbox_capture_update",
        "ALTER TABLE low DISABLE TRIGGER outbox_capture_delete",
        "ALTER TABLE high ENABLE REPLICA TRIGGER outbox_capture_insert",
        "DROP TRIGGER outbox_capture_insert ON orders",
    ],
)
def test_disabled_or_dropped_trigger_lists_the_capture_as_disabled_until_recaptured(shop: Shop, damage: str) -> None:
    shop.owner.execute(PARTITIONED + CAPTURE + damage)
    assert fetch_value(shop.owner, "SELECT enabled FROM outbox.captures()") is False
    shop.owner.execute(CAPTURE)
    assert fetch_value(shop.owner, "SELECT enabled FROM outbox.captures()") is True


def test_changing_the_primary_key_sets_key_is_primary_to_false(shop: Shop) -> None:
    shop.owner.execute(f"{CAPTURE} ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD PRIMARY KEY (id, account)")
    assert fetch_value(shop.owner, "SELECT key_is_primary FROM outbox.captures()") is False


@pytest.mark.parametrize("table", ["", PARTITIONED], ids=["plain", "partitioned"])
def test_skip_capture_affects_only_the_given_table_and_the_current_session(shop: Shop, table: str) -> None:
    shop.owner.execute(f"{table} {CAPTURE} CREATE TABLE line (id int PRIMARY KEY); SELECT outbox.capture('line')")
    shop.owner.execute(f"BEGIN; {SKIP} INSERT INTO orders VALUES (1); INSERT INTO line VALUES (1)")
    shop.writer.execute("INSERT INTO orders VALUES (2)")
    shop.owner.execute("SELECT outbox.skip_capture('line'); DELETE FROM line; DELETE FROM orders; COMMIT")
    assert shop.lanes() == [("line.created", "line:1"), ("orders.created", "orders:2")]


def test_skip_capture_ends_with_the_transaction_even_if_its_setting_persists(shop: Shop) -> None:
    shop.owner.execute(CAPTURE)
    shop.owner.execute(
        f"{SKIP} SELECT set_config('outbox.skip_capture', current_setting('outbox.skip_capture'), false)"
    )
    shop.owner.execute("INSERT INTO orders VALUES (1)")
    assert shop.lanes() == [("orders.created", "orders:1")]


def test_rollback_to_savepoint_undoes_skip_capture(shop: Shop) -> None:
    shop.owner.execute(f"BEGIN; {CAPTURE} SAVEPOINT s; {SKIP} ROLLBACK TO s; INSERT INTO orders VALUES (1); COMMIT")
    assert shop.lanes() == [("orders.created", "orders:1")]


def test_skip_capture_rejects_a_table_that_is_not_captured(shop: Shop) -> None:
    with pytest.raises(errors.UndefinedObject, match="orders is not captured"):
        shop.owner.execute(SKIP)
