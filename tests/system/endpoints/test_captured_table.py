"""A running replica delivers a captured table's changes, and does not use capture until a table is captured."""

import pytest
from standardwebhooks import Webhook

from tests.support import installation as installation_module
from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import SECRET, add
from tests.support.receiver import accept, status
from tests.support.schema.captured import Shop, documented_capture, fetch_value, new_shop  # noqa: F401

INVOICES = """
CREATE SCHEMA billing AUTHORIZATION capture_owner;
SET LOCAL ROLE capture_owner;
CREATE TABLE billing.invoices (id bigint PRIMARY KEY, status text, total numeric, account_id text, margin int);
"""


@pytest.fixture
def shop(new_shop):  # noqa: F811
    return new_shop


@pytest.fixture
def database(shop):
    return shop.dsn


def verified(arrivals, secret):
    return [Webhook(secret).verify(each.body, dict(each.headers)) for each in arrivals]


async def test_documented_capture_statement_produces_ordered_signed_events(installation, shop: Shop, receiver):
    async def fail_once(arrival):
        return await (status(503) if len(receiver.arrivals) == 1 else accept)(arrival)

    receiver.responder = fail_once
    installation.configure({"search": {"url": receiver.url(), "topics": ["orders.*"]}})
    await installation.succeed("sync")
    await installation.start()

    shop.owner.execute(documented_capture("docs/produce/README.md", "capture"))
    shop.writer.execute("INSERT INTO orders VALUES (42, 'new', 0)")
    for _ in range(10):
        shop.writer.execute("UPDATE orders SET total = total + 1")
    shop.writer.execute("DELETE FROM orders")

    _failed, *arrivals = await receiver.wait_for(13)
    assert [(each["op"], each["row"]["total"]) for each in verified(arrivals, installation_module.SECRET)] == [
        ("created", 0),
        *(("updated", total) for total in range(1, 11)),
        ("deleted", 10),
    ]
    assert {each.headers["Relay-Entity-Key"] for each in arrivals} == {"orders:42"}


async def test_capture_with_a_tenant_column_sends_each_row_only_to_its_tenants_endpoint(
    installation, shop: Shop, connection, receiver
):
    await enable(installation, {"topics": {f"invoice.{op}": {} for op in ("created", "updated", "deleted")}})
    for tenant in ("acme", "globex"):
        await add(connection, tenant, receiver.url(f"/{tenant}"))
    shop.admin.execute(INVOICES)
    await installation.start()

    shop.owner.execute(documented_capture("docs/produce/triggers.md", "options"))
    shop.owner.execute("""
        INSERT INTO billing.invoices VALUES (1, 'draft', 5, 'acme', 3), (2, 'draft', 7, 'globex', 3);
        UPDATE billing.invoices SET total = 19.90 WHERE id = 1;
        UPDATE billing.invoices SET status = 'sent' WHERE id = 1;
        DELETE FROM billing.invoices WHERE id = 1""")

    arrivals = await receiver.wait_for(4)
    got = {
        path: [(each["op"], each["row"]) for each in verified([a for a in arrivals if a.path == path], SECRET)]
        for path in ("/acme", "/globex")
    }
    sent = {"id": "1", "status": "sent", "total": "19.90"}
    assert got == {
        "/acme": [("created", {"id": "1", "status": "draft", "total": "5"}), ("updated", sent), ("deleted", sent)],
        "/globex": [("created", {"id": "2", "status": "draft", "total": "7"})],
    }


async def test_replica_calls_no_capture_function_if_no_table_is_captured(installation, shop: Shop, receiver):
    installation.configure({"search": {"url": receiver.url(), "topics": ["*", "relay.job.*"]}})
    await installation.succeed("sync")
    shop.admin.execute(
        "UPDATE pg_proc SET prosrc = 'BEGIN RAISE undefined_function; END', prosqlbody = NULL,"
        " prolang = (SELECT oid FROM pg_language WHERE lanname = 'plpgsql') WHERE proname ~ 'capture'"
    )
    running = await installation.start()

    shop.owner.execute("INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('order.paid', 'order-1', '{}')")

    await receiver.wait_for(1)
    assert await running.stop() == 0
    assert [each for each in running.events if each["level"] == "error"] == []
    assert fetch_value(shop.admin, "SELECT status FROM outbox.job") == "done"
    assert fetch_value(shop.admin, "SELECT to_regnamespace('outbox_capture')") is None
