"""The jobs that an erasure cannot see or change end like the others, and reach no later tenant of the same name."""

import pytest

from relay.database import orphaned_responses
from relay.endpoints import erasure
from relay.endpoints.maintenance import TenantEraser
from relay.errors import NotFoundError
from relay.operator.bulk.route import Routed, route
from relay.operator.endpoints import history
from relay.operator.endpoints.history import JobFilter
from tests.support.endpoints.rows import DONE, create_endpoint, job
from tests.support.queries import column, rows
from tests.support.schema.rows import connected

RUNNING = {"status": "'running'", "claims": "1", "attempts": "1", "locked_by": "'r1'", "locked_until": "now()"}
IDS = "SELECT id FROM outbox.job ORDER BY id"
IDLE_S = 60.0
SCHEDULE = "SELECT outbox.schedule('order.paid', %s, now() + '1 d', '{}', tenant => %s)"
ORPHANS = """
INSERT INTO outbox.attempt (job_id, claim, attempt, replica, error_class, detail, duration_s, response)
SELECT n, 1, 1, 'earlier', 'status', '422', 0, 'echo' FROM generate_series(1, %s) n
"""
TIMERS = "SELECT name FROM outbox.timer ORDER BY name"


async def sweep(scope):
    eraser = TenantEraser(scope.database, scope.policy, lambda: IDLE_S, actor="pod-1")
    while await eraser.step() != IDLE_S:
        pass


@pytest.fixture
async def producer(database):
    async with connected(database) as connection:
        await connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        yield connection


async def test_a_later_tenant_does_not_see_a_job_that_the_erasure_has_missed(acme, producer, connection):
    await create_endpoint(acme)
    missed = await job(producer, "acme")
    await erasure.erase_tenant(acme)
    await producer.execute("COMMIT")
    await create_endpoint(acme)
    own = await job(connection, "acme")
    assert [each.id for each in (await history.list_jobs(acme, JobFilter())).jobs] == [own]
    with pytest.raises(NotFoundError):
        await history.show_job(acme, missed)


async def test_a_replica_erases_the_jobs_of_a_transaction_that_was_open(acme, producer, connection):
    await create_endpoint(acme, topics=["order.paid"])
    await job(producer, "acme", topic="invoice.sent")
    await erasure.erase_tenant(acme)
    await sweep(acme)
    # The transaction's snapshot still has the endpoint.
    await job(producer, "acme", entity_key="a")
    await producer.execute("COMMIT")
    assert await column(connection, "SELECT status FROM outbox.job ORDER BY id") == ["discarded", "pending"]
    await sweep(acme)
    assert await column(connection, IDS) == []
    assert await rows(connection, "SELECT tenant, awaited FROM outbox.erasure") == [("acme", None)]


async def test_the_jobs_of_a_later_tenant_are_spared(acme, database, connection):
    async with connected(database) as early:
        await early.execute("BEGIN")
        await erasure.erase_tenant(acme)
        unwanted = await job(connection, "acme")
        await create_endpoint(acme)
        own = [unwanted, await job(early, "acme"), await job(connection, "acme", DONE, destination="billing")]
        await early.execute("COMMIT")
    await sweep(acme)
    assert await column(connection, "SELECT id FROM outbox.job WHERE tenant = 'acme' ORDER BY id") == own
    assert [each.id for each in (await history.list_jobs(acme, JobFilter())).jobs] == [own[1]]


async def test_a_job_that_was_running_is_erased_when_it_has_finished(acme, connection):
    await create_endpoint(acme)
    running = await job(connection, "acme", RUNNING)
    await erasure.erase_tenant(acme)
    await sweep(acme)
    assert await column(connection, IDS) == [running]
    await connection.execute("UPDATE outbox.job SET status = 'pending', locked_by = NULL, locked_until = NULL")
    await sweep(acme)
    assert await column(connection, IDS) == []


async def test_an_unrouted_job_is_not_routed_to_a_later_tenant(acme, connection):
    await job(connection, "acme", {"status": "'unrouted'", "holds_lane": "true", "finished_at": "NULL"})
    await erasure.erase_tenant(acme)
    await create_endpoint(acme)
    await route(acme.database, Routed(dry_run=False), actor="Ada")
    assert await rows(connection, "SELECT status, destination FROM outbox.job") == [("discarded", None)]


async def test_a_replica_erases_more_missed_jobs_than_one_step_reads(acme, producer, connection, monkeypatch):
    monkeypatch.setattr(erasure, "SCAN_SIZE", 2)
    await create_endpoint(acme)
    for _ in range(5):
        await job(producer, "acme")
    await erasure.erase_tenant(acme)
    await producer.execute("COMMIT")
    await sweep(acme)
    assert await column(connection, IDS) == []
    assert await rows(connection, "SELECT tenant, awaited FROM outbox.erasure") == [("acme", None)]


async def test_all_timers_of_the_tenant_are_deleted_but_a_locked_one(acme, producer, connection):
    for name, tenant in (("locked", "acme"), ("other", "globex"), ("shared", None)):
        await connection.execute(SCHEDULE, (name, tenant))
    many = "SELECT outbox.schedule('a', n::text, now(), '{}', tenant => 'acme') FROM generate_series(1, %s) n"
    await connection.execute(many, [erasure.SCAN_SIZE + 1])
    assert await erasure.erase_tenant(acme, dry_run=True) == erasure.ErasedTenant(timers=erasure.SCAN_SIZE + 2)
    await producer.execute(SCHEDULE, ("locked", "acme"))
    assert await erasure.erase_tenant(acme) == erasure.ErasedTenant(timers=erasure.SCAN_SIZE + 1, left=1)
    assert await column(connection, TIMERS) == ["locked", "other", "shared"]


async def test_a_replica_deletes_the_timer_of_an_open_transaction_and_spares_a_later_one(acme, producer, connection):
    await producer.execute(SCHEDULE, ("missed", "acme"))
    await erasure.erase_tenant(acme)
    await producer.execute("COMMIT")
    await connection.execute(SCHEDULE, ("later", "acme"))
    await sweep(acme)
    assert await column(connection, TIMERS) == ["later"]


async def test_the_responses_of_deleted_jobs_are_cleared_in_bounded_steps(acme, connection, monkeypatch):
    monkeypatch.setattr(orphaned_responses, "SCAN_BATCH_SIZE", 1)
    await connection.execute(ORPHANS, [15])
    remaining = "SELECT count(*) FROM outbox.attempt WHERE response <> ''"
    first = await erasure.erase_tenant(acme)
    assert await column(connection, remaining) == [5]
    assert await erasure.erase_tenant(acme, cursor=first.cursor) == erasure.ErasedTenant()
    assert await column(connection, remaining) == [0]
