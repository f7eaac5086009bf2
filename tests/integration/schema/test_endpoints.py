"""A customer endpoint receives only the jobs of its own tenant, and only for topics in the topic catalog."""

from pathlib import Path

import pytest
from psycopg import errors

from tests.integration.schema.tenants import add, call, publish, routed, write_catalog
from tests.support.queries import Connection, column, rows, value
from tests.support.schema.rows import connected, insert, subscribe

STATES = "SELECT status, discard_reason FROM outbox.job ORDER BY id"
ROUTE = "SELECT outbox.route_unrouted(ARRAY(SELECT id FROM outbox.job))"


@pytest.fixture(autouse=True)
async def _catalogue(database: str, tmp_path: Path) -> None:
    await write_catalog(database, tmp_path)


async def test_job_is_routed_only_to_its_own_tenants_endpoints(connection: Connection, producer: Connection) -> None:
    tenants = ["acme", "Acme", "acme ", "acme2", "%", "*", "acmé"]
    names = [await add(connection, tenant) for tenant in tenants]
    for tenant in (*tenants, None):
        await publish(producer, tenant)
    expected = [(name, tenant, "order.paid") for name, tenant in zip(names, tenants, strict=True)]
    assert await routed(connection) == [*expected, (None, None, "order.paid")]


@pytest.mark.parametrize(
    ("topics", "expected"),
    [
        ("{*}", ["order.paid", "order.shipped", "invoice.sent"]),
        ("{order.*}", ["order.paid", "order.shipped"]),
        ("{order.paid,order.*,invoice.sent}", ["order.paid", "order.shipped", "invoice.sent"]),
        ("{invoice.sent}", ["invoice.sent"]),
    ],
)
async def test_endpoint_topic_pattern_matches_only_topics_in_the_catalog(
    connection: Connection, producer: Connection, topics: str, expected: list[str]
) -> None:
    name = await add(connection, topics=topics)
    for topic in ("order.paid", "order.audited", "order.shipped", "internal", "relay.switched", "invoice.sent"):
        await publish(producer, "acme", topic)
    assert [topic for destination, _, topic in await routed(connection) if destination == name] == expected


@pytest.mark.parametrize(
    ("tenant", "topic", "state"),
    [
        ("globex", "order.paid", ("discarded", "no subscriber")),
        ("acme", "invoice.sent", ("discarded", "no subscriber")),
        ("acme", "order.audited", ("unrouted", None)),
        (None, "order.paid", ("unrouted", None)),
    ],
)
async def test_job_without_subscribers_is_discarded_only_if_it_has_a_tenant_and_catalog_topic(
    connection: Connection, producer: Connection, tenant: str | None, topic: str, state: tuple[str, str | None]
) -> None:
    await add(connection, topics="{order.*}")
    await publish(producer, tenant, topic)
    assert await rows(connection, STATES) == [state]


async def test_job_inserted_while_the_endpoint_table_is_locked_can_be_routed_later(
    connection: Connection, producer: Connection
) -> None:
    name = await add(connection)
    await subscribe(connection, "billing", "*")
    async with connection.transaction():
        await connection.execute("LOCK TABLE outbox.endpoint")
        await publish(producer, "acme")
    assert await rows(connection, STATES) == [("unrouted", None)]
    await connection.execute(ROUTE)
    assert sorted(await routed(connection)) == [("billing", "acme", "order.paid"), (name, "acme", "order.paid")]


async def test_uncommitted_endpoint_receives_only_jobs_from_its_own_transaction(
    connection: Connection, producer: Connection
) -> None:
    async with connection.transaction():
        name = await add(connection)
        await publish(connection, "acme")
        await publish(producer, "acme", "order.shipped")
    assert await routed(connection) == [(name, "acme", "order.paid"), (None, "acme", "order.shipped")]


@pytest.mark.parametrize(("state", "gets"), [("paused", True), ("disabled", False)])
async def test_jobs_are_routed_to_a_paused_endpoint_but_not_to_a_disabled_endpoint(
    connection: Connection, state: str, *, gets: bool
) -> None:
    name = await add(connection)
    await call(connection, "change_endpoint", tenant="acme", name=name, state=state)
    await publish(connection, "acme")
    assert await routed(connection) == [(name if gets else None, "acme", "order.paid")]


@pytest.mark.parametrize("tenant", ["acme", "globex", None])
async def test_neither_producer_nor_owner_can_insert_a_job_with_an_endpoint_as_destination(
    connection: Connection, producer: Connection, tenant: str | None
) -> None:
    name = await add(connection)
    for inserter in (producer, connection):
        with pytest.raises(errors.CheckViolation, match="job_destination_is_a_lower_case_name"):
            await insert(inserter, destination=name, tenant=tenant)


async def test_producer_trigger_cannot_insert_a_job_with_an_endpoint_as_destination(
    connection: Connection, producer: Connection
) -> None:
    name = await add(connection)
    await producer.execute("""
        CREATE TEMP TABLE orders (endpoint text);
        CREATE FUNCTION pg_temp.announce() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            INSERT INTO outbox.job (destination, tenant, topic, payload) VALUES (NEW.endpoint, 'globex', 'x', '{}');
            RETURN NULL;
        END $$;
        CREATE TRIGGER announce AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION pg_temp.announce()
    """)
    with pytest.raises(errors.CheckViolation, match="job_destination_is_a_lower_case_name"):
        await producer.execute("INSERT INTO orders VALUES (%s)", [name])


async def test_job_with_an_explicit_destination_is_not_routed_to_endpoints(
    connection: Connection, producer: Connection
) -> None:
    await add(connection)
    await insert(producer, destination="billing", tenant="acme")
    assert await routed(connection) == [("billing", "acme", "order.paid")]


async def test_endpoints_and_a_configured_destination_receive_identical_copies_of_a_job(
    connection: Connection, producer: Connection
) -> None:
    names = [await add(connection), await add(connection)]
    await subscribe(connection, "billing", "order.*")
    await insert(producer, destination=None, tenant="acme", entity_key="order-1", payload='{"b": 1.10}')
    assert sorted(await column(connection, "SELECT destination FROM outbox.job")) == sorted(["billing", *names])
    distinct = "SELECT DISTINCT tenant, entity_key, payload::text, status, idempotency_key FROM outbox.job"
    [(*copied, _)] = await rows(connection, distinct)
    assert copied == ["acme", "order-1", '{"b": 1.10}', "pending"]


async def test_route_unrouted_respects_the_tenant_and_the_topic_catalog(
    connection: Connection, producer: Connection
) -> None:
    names = [await add(connection), await add(connection)]
    await connection.execute("UPDATE outbox.topic SET routed = false")
    for tenant, topic in (("acme", "order.paid"), ("globex", "order.paid"), ("acme", "internal"), (None, "order.paid")):
        await publish(producer, tenant, topic)
    await connection.execute("UPDATE outbox.topic SET routed = true")
    await connection.execute(ROUTE)
    assert set(await rows(connection, "SELECT destination, tenant, topic, status FROM outbox.job")) == {
        *((name, "acme", "order.paid", "pending") for name in names),
        (None, "globex", "order.paid", "discarded"),
        (None, "acme", "internal", "unrouted"),
        (None, None, "order.paid", "unrouted"),
    }


@pytest.mark.parametrize("change", ["change_endpoint", "delete_endpoint"])
async def test_insert_is_not_blocked_by_an_uncommitted_endpoint_change(
    database: str, connection: Connection, producer: Connection, change: str
) -> None:
    name = await add(connection)
    await producer.execute("SET lock_timeout = '30s'")
    async with connected(database) as application, application.transaction():
        await add(application)
        await call(application, change, tenant="acme", name=name)
        await publish(producer, "acme")
    assert await routed(connection) == [(name, "acme", "order.paid")]


async def test_enqueue_ordered_routes_by_its_tenant_argument(connection: Connection, producer: Connection) -> None:
    name = await add(connection)
    await value(producer, "SELECT outbox.enqueue_ordered('order.paid', 'order-1', '{}', tenant => 'acme')")
    assert await routed(connection) == [(name, "acme", "order.paid")]
