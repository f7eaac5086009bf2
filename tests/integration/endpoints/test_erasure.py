"""Jobs that a tenant erasure misses are erased later, and never reach a new tenant with the same name."""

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


async def test_recreated_tenant_cannot_see_a_job_that_the_erasure_missed(acme, producer, connection):
    await create_endpoint(acme)
    missed = await job(producer, "acme")
    await erasure.erase_tenant(acme)
    await producer.execute("COMMIT")
    await create_endpoint(acme)
    own = await job(connection, "acme")
    assert [each.id for each in (await history.list_jobs(acme, JobFilter())).jobs] == [own]
    with pytest.raises(NotFoundError):
        await history.show_job(acme, missed)


async def test_background_eraser_deletes_jobs_from_a_transaction_open_during_the_erasure(acme, producer, connection):
    await create_endpoint(acme, topics=["order.paid"])
    await job(producer, "acme", topic="invoice.sent")
    await erasure.erase_tenant(acme)
    await sweep(acme)
    # The open transaction's snapshot still contains the endpoint, so this job is routed to it.
    await job(producer, "acme", entity_key="a")
    await producer.execute("COMMIT")
    assert await column(connection, "SELECT status FROM outbox.job ORDER BY id") == ["discarded", "pending"]
    await sweep(acme)
    assert await column(connection, IDS) == []
    assert await rows(connection, "SELECT tenant, awaited FROM outbox.erasure") == [("acme", None)]


async def test_background_eraser_keeps_the_jobs_of_a_recreated_tenant(acme, database, connection):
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


async def test_job_running_during_the_erasure_is_erased_after_its_attempt_ends(acme, connection):
    await create_endpoint(acme)
    running = await job(connection, "acme", RUNNING)
    await erasure.erase_tenant(acme)
    await sweep(acme)
    assert await column(connection, IDS) == [running]
    await connection.execute("UPDATE outbox.job SET status = 'pending', locked_by = NULL, locked_until = NULL")
    await sweep(acme)
    assert await column(connection, IDS) == []


async def test_unrouted_job_of_an_erased_tenant_is_not_routed_to_a_recreated_tenant(acme, connection):
    await job(connection, "acme", {"status": "'unrouted'", "holds_lane": "true", "finished_at": "NULL"})
    await erasure.erase_tenant(acme)
    await create_endpoint(acme)
    await route(acme.database, Routed(dry_run=False), actor="Ada")
    assert await rows(connection, "SELECT status, destination FROM outbox.job") == [("discarded", None)]


async def test_background_eraser_deletes_missed_jobs_across_several_batches(acme, producer, connection, monkeypatch):
    monkeypatch.setattr(erasure, "SCAN_SIZE", 2)
    await create_endpoint(acme)
    for _ in range(5):
        await job(producer, "acme")
    await erasure.erase_tenant(acme)
    await producer.execute("COMMIT")
    await sweep(acme)
    assert await column(connection, IDS) == []
    assert await rows(connection, "SELECT tenant, awaited FROM outbox.erasure") == [("acme", None)]


async def test_erasure_deletes_all_of_the_tenants_timers_except_locked_timers(acme, producer, connection):
    for name, tenant in (("locked", "acme"), ("other", "globex"), ("shared", None)):
        await connection.execute(SCHEDULE, (name, tenant))
    many = "SELECT outbox.schedule('a', n::text, now(), '{}', tenant => 'acme') FROM generate_series(1, %s) n"
    await connection.execute(many, [erasure.SCAN_SIZE + 1])
    assert await erasure.erase_tenant(acme, dry_run=True) == erasure.ErasedTenant(timers=erasure.SCAN_SIZE + 2)
    await producer.execute(SCHEDULE, ("locked", "acme"))
    assert await erasure.erase_tenant(acme) == erasure.ErasedTenant(timers=erasure.SCAN_SIZE + 1, left=1)
    assert await column(connection, TIMERS) == ["locked", "other", "shared"]


async def test_background_eraser_deletes_a_missed_timer_but_keeps_a_timer_scheduled_later(acme, producer, connection):
    await producer.execute(SCHEDULE, ("missed", "acme"))
    await erasure.erase_tenant(acme)
    await producer.execute("COMMIT")
    await connection.execute(SCHEDULE, ("later", "acme"))
    await sweep(acme)
    assert await column(connection, TIMERS) == ["later"]


async def test_erasure_clears_stored_responses_of_deleted_jobs_in_bounded_batches(acme, connection, monkeypatch):
    monkeypatch.setattr(orphaned_responses, "SCAN_BATCH_SIZE", 1)
    await connection.execute(ORPHANS, [15])
    remaining = "SELECT count(*) FROM outbox.attempt WHERE response <> ''"
    first = await erasure.erase_tenant(acme)
    assert await column(connection, remaining) == [5]
    assert await erasure.erase_tenant(acme, cursor=first.cursor) == erasure.ErasedTenant()
    assert await column(connection, remaining) == [0]
