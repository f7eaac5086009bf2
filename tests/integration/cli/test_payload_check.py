"""The payload structure that `relay check` derives matches the payloads that the capture's triggers write."""

import pytest

from relay.captures.listing import defined_captures
from relay.config import load
from relay.model.captures import SHAPES
from relay.operator.captures.check import read_tables
from relay.operator.captures.payload_check.payloads import Column, derive_payloads
from relay.operator.captures.tables import connect
from tests.support.schema.captured import Shop, shop, shop_dsn

__all__ = ["shop", "shop_dsn"]  # fixtures

CHANGES = """
INSERT INTO orders VALUES (1, 'new', 5, 'acme');
UPDATE orders SET status = 'paid';
UPDATE orders SET total = 6;
UPDATE orders SET account = 'other';
UPDATE orders SET id = 2;
SELECT outbox.capture_snapshot(o) FROM orders o;
DELETE FROM orders
"""
JSON_TYPES = {dict: "object", str: "string", int: "number", type(None): "null"}


async def captured_table(shop):
    async with connect(load(environ={"RELAY_DATABASE_DSN": shop.dsn}).database) as (database, _):
        [table] = await read_tables(database, await defined_captures(database))
    return table


def assert_describes(expected, value):
    assert expected.kind == JSON_TYPES[type(value)]
    assert not expected.choices or value in expected.choices
    if isinstance(value, dict):
        required = {name for name, member in expected.members.items() if member.presence == "always"}
        assert required <= value.keys() <= expected.members.keys()
        for name, member in value.items():
            assert_describes(expected.members[name], member)


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize(
    "options",
    ["topic => 'orders'", "changed => '{status}', as_text => '{id}'", "columns => '{id,total}', tenant => 'account'"],
)
async def test_derived_structure_describes_every_real_payload(shop: Shop, shape, options):
    shop.owner.execute(f"SELECT outbox.capture('orders', shape => '{shape}', {options}); {CHANGES}")
    derived = {payload.topic: payload.root for payload in derive_payloads(await captured_table(shop))}
    assert {event.topic for event in shop.events()} == derived.keys()
    for event in shop.events():
        assert bool(event.text) == bool(derived[event.topic])
        if event.text:
            assert_describes(derived[event.topic], event.payload)


async def test_columns_have_their_kind_enum_labels_and_sources(shop: Shop):
    shop.owner.execute("""
        CREATE TYPE state AS ENUM ('new', 'paid');
        ALTER TABLE orders ADD state state NOT NULL, ADD tags text[], ADD paid_at date, ADD extra jsonb,
                           ADD is_large boolean GENERATED ALWAYS AS (total > 100) STORED;
        SELECT outbox.capture('orders')""")
    assert list((await captured_table(shop)).columns.values())[4:] == [
        Column("string", is_nullable=False, labels=["new", "paid"], sources=[]),
        *(Column(kind, labels=[], sources=[]) for kind in ("array", "timestamp", None)),
        Column("boolean", labels=[], sources=["total"]),
    ]
