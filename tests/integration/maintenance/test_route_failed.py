"""A job whose routing failed is routed by a replica, before the later jobs of its entity."""

import contextlib
import math

import pytest

from relay.database.connection.pool import Database
from relay.maintenance.routing import Router
from tests.support.queries import column, rows, value
from tests.support.schema.rows import connected, insert, subscribe

STATUSES = "SELECT status FROM outbox.job ORDER BY id"


@pytest.fixture
async def router(database, connection):
    await subscribe(connection, "one", "order.*")
    await subscribe(connection, "two", "order.*")
    async with Database(database, name="router") as connections:
        yield Router(connections, actor="pod-1")


@contextlib.asynccontextmanager
async def broken_routing(connection):
    async with connection.transaction():
        await connection.execute("ALTER TABLE outbox.destination RENAME topics TO other")
        yield
        await connection.execute("ALTER TABLE outbox.destination RENAME other TO topics")


async def by_topic(connection, entity_key="order-1", **columns):
    return await insert(connection, destination=None, entity_key=entity_key, **columns)


async def test_every_subscriber_gets_the_jobs_of_the_entity_in_order(connection, router):
    async with broken_routing(connection):
        await by_topic(connection, payload="1")
    await by_topic(connection, payload="2")
    await router.step()
    await by_topic(connection, payload="3")
    lanes = "SELECT destination, array_agg(payload::text ORDER BY id) FROM outbox.job GROUP BY 1 ORDER BY 1"
    assert await rows(connection, lanes) == [("one", ["1", "2", "3"]), ("two", ["1", "2", "3"])]
    assert await rows(connection, "SELECT actor, verb FROM outbox.operation") == [("pod-1", "route")] * 2
    assert await rows(connection, "TABLE outbox.routing_failure") == []


@pytest.mark.usefixtures("router")
@pytest.mark.parametrize(("failed", "later"), [("order-1", "order-2"), (None, None), ("order-1", None)])
async def test_other_jobs_do_not_wait_for_it(connection, failed, later):
    async with broken_routing(connection):
        await by_topic(connection, failed)
    await by_topic(connection, later)
    assert await column(connection, STATUSES) == ["unrouted", "pending", "pending"]


async def test_a_job_that_had_no_subscriber_is_left_to_the_operator(connection, router):
    await by_topic(connection, topic="invoice.sent")
    await subscribe(connection, "three", "invoice.*")
    assert await router.step() == math.inf
    assert await column(connection, STATUSES) == ["unrouted"]


async def test_a_failed_job_without_a_subscriber_holds_back_no_other(connection, router):
    async with broken_routing(connection):
        await by_topic(connection, topic="invoice.sent")
    await router.step()
    await by_topic(connection)
    assert await column(connection, STATUSES) == ["unrouted", "pending", "pending"]


async def test_a_job_that_an_operator_has_routed_holds_back_no_other_and_is_not_routed_again(connection, router):
    async with broken_routing(connection):
        job = await by_topic(connection)
    await connection.execute("SELECT outbox.route_unrouted(%s::bigint[])", [[job]])
    await by_topic(connection)
    await router.step()
    assert await column(connection, STATUSES) == ["pending"] * 4
    assert await rows(connection, "TABLE outbox.routing_failure") == []


async def test_a_locked_job_stays_with_the_later_jobs_of_its_entity(connection, database, router):
    async with broken_routing(connection):
        locked, _, _ = [await by_topic(connection, key) for key in ("order-1", "order-1", "order-2")]
    async with connected(database) as other, other.transaction():
        await other.execute("SELECT FROM outbox.job WHERE id = %s FOR UPDATE", [locked])
        await router.step()
        assert await column(connection, STATUSES) == ["unrouted", "unrouted", "pending", "pending"]
    await router.step()
    assert await column(connection, STATUSES) == ["pending"] * 6


async def test_a_job_that_a_backfill_may_copy_stays_until_its_end(connection, router):
    async with broken_routing(connection):
        before, _ = await by_topic(connection, "order-1"), await by_topic(connection, "order-2")
    backfill = (
        "INSERT INTO outbox.backfill (destination, source, next_id, last_id, cut_id) VALUES ('two', 'one', 0, 0, %s)"
    )
    await connection.execute(backfill, [before])
    await router.step()
    assert await column(connection, STATUSES) == ["unrouted", "pending", "pending"]
    await connection.execute("UPDATE outbox.backfill SET ended_at = now()")
    await router.step()
    assert await column(connection, STATUSES) == ["pending"] * 4


@pytest.mark.usefixtures("router")
async def test_an_insert_succeeds_even_if_its_failure_cannot_be_recorded(connection):
    warnings = []
    connection.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    async with connection.transaction(force_rollback=True):
        await connection.execute("DROP TABLE outbox.destination, outbox.routing_failure")
        await by_topic(connection)
        assert await value(connection, STATUSES) == "unrouted"
    assert "the job waits as unrouted until you run `relay route`" in warnings[0]
