"""The record of each capture, which outlasts the capture's triggers."""

from typing import Any

import psycopg
import pytest
from psycopg.rows import dict_row

from relay.database.schema.functions import LAST_VERSION_WITH_BODIES
from relay.database.schema.migrate import migrate
from relay.database.schema.migration import load_migrations
from tests.support.schema.captured import REBUILD, Shop, fetch_value

CAPTURE = "SELECT outbox.capture('orders', columns => '{id,status}');"
SWAP = "ALTER TABLE orders RENAME TO retired; CREATE TABLE orders (LIKE retired INCLUDING INDEXES);"
STOP = "SELECT outbox.stop_capture('orders');"
DISABLE = "ALTER TABLE orders DISABLE TRIGGER outbox_capture_update;"
RENAME = "ALTER TABLE orders RENAME TO sales;"


def recorded(shop: Shop, column: str = "state") -> dict[str, Any]:
    with shop.owner.cursor(row_factory=dict_row) as cursor:
        return {row["table_name"]: row[column] for row in cursor.execute("SELECT * FROM outbox.capture_records()")}


def capture(columns: str) -> str:
    return CAPTURE.replace("id,status", columns)


def run(shop: Shop, *transactions: str) -> None:
    for transaction in transactions:
        shop.owner.execute(transaction.encode())


@pytest.mark.parametrize(
    ("transactions", "states"),
    [
        ([], {"orders": "active"}),
        ([DISABLE], {"orders": "disabled"}),
        ([REBUILD], {"orders": "lost"}),
        ([REBUILD, CAPTURE], {"orders": "active"}),
        ([REBUILD, STOP], {"orders": "removed"}),
        (["DROP TABLE orders"], {"orders": "gone"}),
        (["DROP TABLE orders; CREATE VIEW orders AS SELECT 1"], {"orders": "gone"}),
        (["DROP TABLE orders", "SELECT outbox.forget_capture('app', 'orders')"], {"orders": "removed"}),
        ([REBUILD, "SELECT outbox.forget_capture('app', 'orders')"], {"orders": "lost"}),
        ([STOP, REBUILD], {"orders": "removed"}),
        ([STOP, CAPTURE, REBUILD], {"orders": "lost"}),
        ([f"BEGIN; {STOP} ROLLBACK", REBUILD], {"orders": "lost"}),
        (["ALTER SCHEMA app RENAME TO moved; ALTER SCHEMA moved RENAME TO app"], {"orders": "active"}),
        ([RENAME], {"sales": "active"}),
        ([RENAME, "SELECT outbox.capture('sales')"], {"orders": "removed", "sales": "active"}),
        ([RENAME, "SELECT outbox.stop_capture('sales')"], {"orders": "removed", "sales": "removed"}),
        ([SWAP], {"retired": "replaced"}),
        ([SWAP, "DROP TABLE retired"], {"orders": "lost"}),
        (
            [
                REBUILD,
                "CREATE TABLE parent (LIKE orders INCLUDING INDEXES) PARTITION BY RANGE (id)",
                "ALTER TABLE parent ATTACH PARTITION orders DEFAULT; SELECT outbox.capture('parent')",
            ],
            {"orders": "removed", "parent": "active"},
        ),
    ],
)
def test_state(shop: Shop, transactions: list[str], states: dict[str, str]) -> None:
    shop.admin.execute(f"GRANT CREATE ON DATABASE {shop.admin.info.dbname} TO capture_owner".encode())
    run(shop, CAPTURE, *transactions)
    assert recorded(shop) == states


def test_lost_capture_keeps_every_option(shop: Shop) -> None:
    run(shop, "SELECT outbox.capture('orders', 'sale', '{id,total}', '{status}', 'account', 'row', '{total}')", REBUILD)
    options = shop.owner.execute(
        "SELECT topic, key, columns, changed, tenant, shape, as_text FROM outbox.capture_records()"
    ).fetchall()
    assert options == [("sale", ["id"], ["id", "total"], ["status"], "account", "row", ["total"])]


@pytest.mark.parametrize(
    ("transactions", "missed"),
    [
        ([CAPTURE], False),
        ([STOP, CAPTURE], False),
        ([REBUILD + CAPTURE], False),
        ([SWAP + "SELECT outbox.stop_capture('retired');" + CAPTURE], False),
        ([REBUILD, CAPTURE], True),
        ([REBUILD, "ALTER TABLE orders ADD note text;" + CAPTURE], True),
        ([REBUILD, REBUILD + CAPTURE], True),
        ([REBUILD, STOP + CAPTURE], True),
        ([REBUILD, CAPTURE, CAPTURE], True),
        ([DISABLE, CAPTURE], True),
        ([SWAP, "SELECT outbox.stop_capture('retired');" + CAPTURE], True),
        ([REBUILD, CAPTURE, "SELECT outbox.capture_dismiss('orders')"], False),
    ],
)
def test_missed_changes(shop: Shop, transactions: list[str], *, missed: bool) -> None:
    run(shop, CAPTURE, *transactions)
    assert (recorded(shop, "missed_at")["orders"] is not None) is missed


@pytest.mark.parametrize(
    ("transactions", "missed"),
    [
        (["ALTER TABLE orders RENAME total TO amount", capture("id,amount")], True),
        (["ALTER TABLE orders RENAME total TO amount;" + capture("id,amount")], False),
        (["ALTER TABLE orders DROP total", capture("id")], False),
        ([capture("id,status")], False),
    ],
)
def test_values_of_a_renamed_column_count_as_missed(shop: Shop, transactions: list[str], *, missed: bool) -> None:
    run(shop, capture("id,total"), *transactions)
    assert (recorded(shop, "missed_at")["orders"] is not None) is missed


@pytest.mark.parametrize(
    ("options", "removed"),
    [
        (["columns => '{id}'"], []),
        (["columns => '{id,status,total}'", "columns => '{id,status}'", "columns => '{id}'"], ["status", "total"]),
        (["columns => '{id,status,total}'", "columns => '{id}'", "columns => '{id,total}'"], ["status"]),
        (["columns => NULL", "columns => '{id,status}'"], ["account", "total"]),
        (["columns => '{id,status}'", "shape => 'key'"], ["status"]),
        (["columns => '{id,status}'", "columns => '{id}'", "columns => NULL"], []),
    ],
)
def test_removed_columns(shop: Shop, options: list[str], removed: list[str]) -> None:
    run(shop, *(f"SELECT outbox.capture('orders', {each})" for each in options))
    assert recorded(shop, "removed_columns") == {"orders": removed}


def test_rebuilt_table_rejects_a_capture_that_omits_its_columns(new_shop: Shop) -> None:
    new_shop.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('search', '{orders.*}')")
    run(new_shop, "INSERT INTO orders (id) VALUES (1)", CAPTURE, REBUILD)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="would remove its option columns"):
        run(new_shop, "SELECT outbox.capture('orders')")
    run(new_shop, STOP + "SELECT outbox.capture('orders')")
    assert recorded(new_shop, "columns") == {"orders": None}


@pytest.mark.parametrize(("options", "omitted"), [("", "columns"), (", columns => '{id}'", "tenant")])
def test_migration_that_rebuilds_an_empty_table_cannot_omit_an_option(
    new_shop: Shop, options: str, omitted: str
) -> None:
    new_shop.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('search', '{orders.*}')")
    run(new_shop, "SELECT outbox.capture('orders', columns => '{id}', tenant => 'account')")
    with pytest.raises(psycopg.errors.InvalidParameterValue, match=f"would remove its option {omitted}"):
        run(new_shop, f"{REBUILD} SELECT outbox.capture('orders'{options})")


def test_omitting_an_option_of_a_recreated_empty_table_warns(new_shop: Shop) -> None:
    new_shop.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('search', '{orders.*}')")
    run(new_shop, CAPTURE, REBUILD)
    warnings: list[str] = []
    new_shop.owner.add_notice_handler(lambda notice: warnings.append(str(notice.message_primary)))
    run(new_shop, "SELECT outbox.capture('orders')")
    [warning] = warnings
    assert 'removes its option columns (previously ["id", "status"])' in warning


def test_migrations_that_narrow_a_capture_can_be_replayed(new_shop: Shop) -> None:
    new_shop.admin.execute("INSERT INTO outbox.destination (name, topics) VALUES ('search', '{orders.*}')")
    migrations = "CREATE TABLE orders (id int PRIMARY KEY, status text, secret text)", "SELECT outbox.capture('orders')"
    for _ in range(2):
        run(new_shop, "DROP TABLE orders", *migrations, CAPTURE)
    assert recorded(new_shop) == {"orders": "active"}


def test_dropping_the_schema_removes_every_capture_for_good(new_shop: Shop) -> None:
    run(new_shop, CAPTURE)
    new_shop.admin.execute("DROP SCHEMA outbox_capture CASCADE")
    assert recorded(new_shop) == {"orders": "removed"}
    run(new_shop, "CREATE TABLE notes (id int PRIMARY KEY); SELECT outbox.capture('notes')")
    assert recorded(new_shop) == {"orders": "removed", "notes": "active"}


def test_capture_survives_a_cleaner_and_is_recorded_again(shop: Shop) -> None:
    run(shop, CAPTURE)
    shop.admin.execute("TRUNCATE outbox.capture_record")
    assert recorded(shop) == {"orders": "active"}
    run(shop, "CREATE TABLE notes (id int PRIMARY KEY); SELECT outbox.capture('notes')", REBUILD)
    assert recorded(shop) == {"orders": "lost", "notes": "active"}


def test_renamed_table_keeps_its_record_when_a_restore_changes_its_oid(shop: Shop) -> None:
    run(shop, CAPTURE, RENAME)
    shop.admin.execute("UPDATE outbox.capture_record SET table_oid = 1")
    assert recorded(shop) == {"sales": "active"}


@pytest.mark.parametrize("version", [LAST_VERSION_WITH_BODIES, None], ids=["upgrade", "schema-only dump"])
async def test_migrate_records_the_existing_captures(new_database: str, version: int | None) -> None:
    await migrate(new_database, load_migrations()[:version])
    with psycopg.connect(new_database, autocommit=True) as session:
        session.execute(f"CREATE TABLE orders (id int PRIMARY KEY, status text); {CAPTURE}")
        if version is None:
            session.execute("TRUNCATE outbox.migration, outbox.capture_record")
        await migrate(new_database)
        session.execute(REBUILD)
        found = session.execute("SELECT table_name, state, columns FROM outbox.capture_records()").fetchall()
    assert found == [("orders", "lost", ["id", "status"])]


class TestAnotherOwner:
    @pytest.fixture
    def other(self, shop: Shop) -> Any:
        if fetch_value(shop.admin, "SELECT to_regrole('capture_neighbor') IS NULL"):
            shop.admin.execute("CREATE ROLE capture_neighbor LOGIN IN ROLE outbox_producer")
        shop.admin.execute("GRANT CREATE ON SCHEMA app TO capture_neighbor")
        run(shop, CAPTURE, REBUILD)
        return shop.connect("capture_neighbor")

    @pytest.mark.parametrize("statement", [STOP, "SELECT outbox.record_capture('orders'::regclass::oid, NULL)"])
    def test_cannot_remove_a_lost_capture(self, shop: Shop, other: Any, statement: str) -> None:
        with pytest.raises(psycopg.Error, match=r"must be owner|caller_owns_table"):
            other.execute(statement)
        assert recorded(shop) == {"orders": "lost"}

    def test_cannot_forget_a_dropped_table(self, shop: Shop, other: Any) -> None:
        run(shop, "DROP TABLE orders")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            other.execute("SELECT outbox.forget_capture('app', 'orders')")

    def test_does_not_hide_a_lost_capture_by_using_its_topic(self, shop: Shop, other: Any) -> None:
        other.execute("CREATE TABLE mine (id int PRIMARY KEY); SELECT outbox.capture('mine', 'orders')")
        assert recorded(shop) == {"orders": "lost", "mine": "active"}

    def test_can_restore_through_the_owners_security_definer_function(self, shop: Shop, other: Any) -> None:
        run(shop, f"CREATE FUNCTION restore() RETURNS void LANGUAGE sql SECURITY DEFINER AS $${CAPTURE}$$")
        other.execute("SELECT restore()")
        assert recorded(shop) == {"orders": "active"}
