"""Calling outbox.capture again never sends an excluded column, or drops the tenant, by accident."""

import pytest
from psycopg import errors

from tests.support.markdown import snippet
from tests.support.schema.captured import Shop

NARROW = "columns => '{id,status}'"
WITH_TENANT = f"{NARROW}, tenant => 'account'"
INSERT = "INSERT INTO orders VALUES (1, 'new', 7, 'acme')"


@pytest.fixture
def shop(shop: Shop) -> Shop:
    """A shop in which a destination subscribes to `orders.created`."""
    shop.admin.execute("""
        DELETE FROM outbox.destination; DELETE FROM outbox.topic;
        INSERT INTO outbox.destination (name, topics) VALUES ('crm', '{orders.created}')""")
    return shop


def capture(shop: Shop, options: str) -> None:
    shop.owner.execute(f"SELECT outbox.capture('orders', {options})".encode())


@pytest.mark.parametrize(
    ("first", "second", "omitted"),
    [
        (NARROW, "changed => '{status}'", "columns"),
        (NARROW, "topic => 'unsubscribed'", "columns"),
        (f"{NARROW}, topic => 'unsubscribed'", "changed => '{status}'", "columns"),
        ("shape => 'key'", "changed => '{status}'", "shape"),
        (WITH_TENANT, f"{NARROW}, changed => '{{status}}'", "tenant"),
    ],
)
def test_call_that_omits_a_restriction_is_rejected(shop: Shop, first: str, second: str, omitted: str) -> None:
    capture(shop, first)
    with pytest.raises(errors.InvalidParameterValue, match=f"would remove its option {omitted}"):
        capture(shop, second)
    shop.writer.execute(INSERT)
    [event] = shop.events()
    assert "total" not in event.text


def test_endpoints_count_as_subscribers(shop: Shop) -> None:
    shop.admin.execute("INSERT INTO outbox.topic VALUES ('public.created', '', NULL, '{*}', true)")
    capture(shop, f"{WITH_TENANT}, topic => 'public'")
    with pytest.raises(errors.InvalidParameterValue, match="would remove its option tenant"):
        capture(shop, f"{NARROW}, topic => 'public'")


@pytest.mark.parametrize("first", [NARROW, "shape => 'key'"])
def test_listing_more_columns_widens_a_capture(shop: Shop, first: str) -> None:
    capture(shop, first)
    capture(shop, "columns => '{id,total}'")
    shop.writer.execute(INSERT)
    assert [payload["row"] for payload in shop.payloads()] == [{"id": 1, "total": 7}]


def test_documented_transaction_removes_the_options_on_purpose(shop: Shop) -> None:
    capture(shop, WITH_TENANT)
    shop.owner.execute(snippet("docs/reference/captures.md", "widen").encode())
    shop.writer.execute(INSERT)
    assert [(event.tenant, event.payload["row"]["total"]) for event in shop.events()] == [(None, 7)]


def test_capture_without_subscribers_can_be_redefined_freely(shop: Shop) -> None:
    capture(shop, f"{WITH_TENANT}, topic => 'unsubscribed'")
    capture(shop, "topic => 'unsubscribed'")
    assert shop.owner.execute("SELECT columns, tenant FROM outbox.captures()").fetchall() == [(None, None)]
