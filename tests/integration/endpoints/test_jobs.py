"""Listing, resending, skipping and erasing the jobs of a tenant."""

import asyncio
from dataclasses import replace
from datetime import timedelta

import pytest

from relay.database.connection.pool import Database
from relay.endpoints import erasure
from relay.endpoints.scope import TenantScope
from relay.errors import NotFoundError, QuotaExceededError, RelayError
from relay.operator.endpoints import changes, history, resending
from relay.operator.endpoints.history import JobFilter
from tests.integration.paging import TRANSACTION_AGES_H, SmallPages
from tests.support.endpoints.rows import BLOCKING, DEAD, DONE, create_endpoint, job, record_failure, with_policy
from tests.support.moves import move_jobs
from tests.support.queries import Connection, rows

HOUR = timedelta(hours=1)
RUNNING = {"status": "'running'", "claims": "1", "attempts": "1", "locked_by": "'r1 1'", "locked_until": "now()"}
MANY = "INSERT INTO outbox.job (tenant, topic, payload) SELECT 'acme', %s, '{}' FROM generate_series(1, %s)"


async def listed(scope: TenantScope, wanted: JobFilter) -> list[int]:
    return [each.id for each in (await history.list_jobs(scope, wanted)).jobs]


async def test_tenant_sees_only_jobs_routed_to_its_own_endpoints(
    acme: TenantScope, globex: TenantScope, connection: Connection
) -> None:
    unwanted = await job(connection, "acme")
    await create_endpoint(acme)
    await create_endpoint(globex)
    own, foreign = await job(connection, "acme", DEAD), await job(connection, "globex")
    internal = await job(connection, "acme", destination="billing")
    await record_failure(connection, own)
    assert await listed(acme, JobFilter()) == [own]
    shown = await history.show_job(acme, own)
    assert (shown.payload, [each.response for each in shown.attempts]) == ('{"order_id": 7}', ["busy"])
    for hidden in (unwanted, foreign, internal):
        with pytest.raises(NotFoundError):
            await history.show_job(acme, hidden)


async def test_only_its_own_tenant_is_told_the_id_of_the_job_with_a_sequence(
    acme: TenantScope, globex: TenantScope, connection: Connection
) -> None:
    await create_endpoint(acme)
    moved = await job(connection, "acme", entity_key="a")
    [sequence] = await move_jobs(connection, moved)
    with pytest.raises(NotFoundError, match=f"the Relay-Sequence of job {moved};"):
        await history.show_job(acme, sequence)
    with pytest.raises(NotFoundError, match="the tenant has no such job"):
        await history.show_job(globex, sequence)


async def test_each_job_filter_selects_only_matching_jobs(acme: TenantScope, connection: Connection) -> None:
    await create_endpoint(acme, topics=["order.*"])
    invoices = await create_endpoint(acme, topics=["invoice.sent"])
    old = await job(connection, "acme", {**DONE, "created_at": "now() - interval '1 d'", "idempotency_key": "'k'"})
    invoice = await job(connection, "acme", entity_key="a", topic="invoice.sent")
    for wanted in (JobFilter(topic="order.*"), JobFilter(status="done"), JobFilter(idempotency_key="k")):
        assert await listed(acme, wanted) == [old]
    for wanted in (JobFilter(endpoint=invoices), JobFilter(entity_key="a"), JobFilter(since=HOUR)):
        assert await listed(acme, wanted) == [invoice]
    assert await listed(acme, JobFilter(until=HOUR)) == [old]


async def test_each_page_of_the_job_list_scans_a_bounded_number_of_jobs(
    acme: TenantScope, connection: Connection
) -> None:
    await create_endpoint(acme, topics=["order.paid"])
    ids = [await job(connection, "acme") for _ in range(3)]
    await connection.execute(MANY, ("invoice.sent", history.BATCH_SIZE))
    pages = [await history.list_jobs(acme, JobFilter(), limit=2)]
    while pages[-1].cursor:
        pages.append(await history.list_jobs(acme, JobFilter(), limit=2, cursor=pages[-1].cursor))
    assert [[each.id for each in page.jobs] for page in pages] == [[], [ids[2], ids[1]], [ids[0]]]


@pytest.mark.parametrize(("width", "most"), [(2, 1), (2, 50), (100, 1), (100, 50)])
async def test_time_range_filter_lists_each_job_once_despite_long_transactions(
    acme: TenantScope, connection: Connection, database: str, width: int, most: int
) -> None:
    await create_endpoint(acme)
    began = {
        await job(connection, "acme", {"created_at": f"now() - interval '{hours} h'"}): hours
        for hours in TRANSACTION_AGES_H
    }
    async with (SmallPages if width == 2 else Database)(database, name="test", pool_size=1) as pool:
        scope = replace(acme, database=pool)
        for since, until in [(31, 29), (17.5, 16.5), (16.5, 12.5), (19.5, 9.5), (6, 0)]:
            wanted = JobFilter(since=since * HOUR, until=until * HOUR)
            pages = [await history.list_jobs(scope, wanted, limit=most)]
            while pages[-1].cursor:
                pages.append(await history.list_jobs(scope, wanted, limit=most, cursor=pages[-1].cursor))
            found = sorted(each.id for page in pages for each in page.jobs)
            assert found == [each for each, hours in began.items() if until < hours < since], (since, until)


async def test_time_range_search_stops_at_a_job_that_finished_before_the_range(
    acme: TenantScope, connection: Connection
) -> None:
    await create_endpoint(acme)
    await connection.execute(MANY, ("order.paid", history.BATCH_SIZE))
    await connection.execute("UPDATE outbox.job SET created_at = now() - interval '3 h'")
    await job(
        connection, "acme", {**DONE, "created_at": "now() - interval '3 h'", "finished_at": "now() - '2 h'::interval"}
    )
    assert (await history.list_jobs(acme, JobFilter(since=HOUR))).cursor is None


@pytest.mark.parametrize("status", ["pending", "blocked"])
@pytest.mark.parametrize("waiting", [3, 30], ids=["few", "more than a scan"])
async def test_status_filter_finds_all_waiting_jobs_despite_newer_delivered_jobs(
    acme: TenantScope, connection: Connection, monkeypatch: pytest.MonkeyPatch, status: str, waiting: int
) -> None:
    monkeypatch.setattr(history, "BATCH_SIZE", 5)
    monkeypatch.setattr(history, "_MERGE_SIZE", 10)
    await create_endpoint(acme)
    ids = []
    for number in range(waiting):
        # Choose run_at and entity_key so that the newest jobs are in the middle of the indexes.
        place = abs(waiting - 2 * number) if number < waiting - 1 else waiting // 2
        state = {"status": f"'{status}'", "run_at": f"now() + interval '{place} h'"}
        ids.append(await job(connection, "acme", state, entity_key=f"order-{place:02}"))
    for _ in range(6):
        await job(connection, "acme", DONE)
    pages = [await history.list_jobs(acme, JobFilter(status=status), limit=4)]
    while pages[-1].cursor:
        pages.append(await history.list_jobs(acme, JobFilter(status=status), limit=4, cursor=pages[-1].cursor))
    assert all(page.jobs for page in pages)
    assert [each.id for page in pages for each in page.jobs] == ids[::-1]
    assert ids[0] in await listed(acme, JobFilter(status=status, entity_key=f"order-{waiting:02}"))


@pytest.mark.parametrize("status", ["pending", "blocked"])
async def test_job_list_returns_all_waiting_jobs_even_if_they_exceed_the_sort_limit(
    acme: TenantScope, connection: Connection, monkeypatch: pytest.MonkeyPatch, status: str
) -> None:
    for name, value in (("BATCH_SIZE", 5), ("_MERGE_SIZE", 3), ("_SORT_SIZE", 6)):
        monkeypatch.setattr(history, name, value)
    await create_endpoint(acme)
    ids = []
    for number in range(14):
        ids.append(await job(connection, "acme", {"status": f"'{status}'"}, entity_key=f"order-{number % 4}"))
        await job(connection, "acme", DONE)

    for entity_key, expected in ((None, ids), ("order-1", ids[1::4])):
        wanted = JobFilter(status=status, entity_key=entity_key)
        pages = [await history.list_jobs(acme, wanted)]
        while pages[-1].cursor:
            pages.append(await history.list_jobs(acme, wanted, cursor=pages[-1].cursor))
        assert [each.id for page in pages for each in page.jobs] == expected[::-1]


async def test_resend_sets_the_redrive_flag_if_the_job_may_arrive_twice_or_out_of_order(
    acme: TenantScope, connection: Connection
) -> None:
    await create_endpoint(acme)
    for state, entity_key in ((DONE, None), (DEAD, "a"), (BLOCKING, "b")):
        job_id = await job(connection, "acme", state, entity_key=entity_key)
        assert (await resending.resend(acme, job_id)).status == "pending"
    assert await rows(connection, "SELECT redrive FROM outbox.job ORDER BY id") == [(True,), (True,), (False,)]


async def test_resend_fails_if_the_topic_left_the_catalog_or_the_endpoint_was_deleted(
    acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    paid, shipped = await job(connection, "acme", DEAD), await job(connection, "acme", DEAD, topic="order.shipped")
    await connection.execute("DELETE FROM outbox.topic WHERE name = 'order.shipped'")
    with pytest.raises(RelayError, match="no longer in the catalog"):
        await resending.resend(acme, shipped)
    await changes.delete(acme, name)
    with pytest.raises(RelayError, match="was deleted"):
        await resending.resend(acme, paid)


async def test_bulk_resend_sends_the_oldest_jobs_first_up_to_the_tenants_quota(
    acme: TenantScope, connection: Connection
) -> None:
    name, limited = await create_endpoint(acme), with_policy(acme, resends_per_hour=2)
    await job(connection, "acme", {**DEAD, "finished_at": "now() - interval '1 d'"})
    ids = [await job(connection, "acme", DEAD, entity_key="a") for _ in range(3)]
    first = await resending.resend_dead(limited, name, since=HOUR)
    assert (first.resent, await listed(acme, JobFilter(status="pending"))) == (2, [ids[1], ids[0]])
    with pytest.raises(QuotaExceededError):
        await resending.resend_dead(limited, name, since=HOUR, cursor=first.cursor)
    await connection.execute("UPDATE outbox.tenant_allowance SET ends_at = now()")
    assert await resending.resend_dead(limited, name, since=HOUR, cursor=first.cursor) == resending.Resent(1, None)


async def test_concurrent_resends_cannot_exceed_the_tenants_quota(acme: TenantScope, connection: Connection) -> None:
    topics = ("order.paid", "order.shipped", "invoice.sent")
    for topic in topics:
        await create_endpoint(acme, topics=[topic])
    ids, limited = (
        [await job(connection, "acme", DEAD, topic=each) for each in topics],
        with_policy(acme, resends_per_hour=2),
    )
    results = await asyncio.gather(*(resending.resend(limited, each) for each in ids), return_exceptions=True)
    assert sorted(type(each).__name__ for each in results) == ["EndpointJob", "EndpointJob", "QuotaExceededError"]


async def test_skipping_a_blocking_dead_job_unblocks_the_entitys_next_job(
    acme: TenantScope, connection: Connection
) -> None:
    await create_endpoint(acme, on_dead="block")
    blocking = await job(connection, "acme", BLOCKING, entity_key="a")
    behind = await job(connection, "acme", {"status": "'blocked'"}, entity_key="a")
    with pytest.raises(RelayError, match="only a failed job"):
        await resending.skip(acme, behind)
    assert (await resending.skip(acme, blocking)).status == "discarded"
    assert (await history.find_job(acme, behind)).status == "pending"


async def test_tenant_erasure_keeps_running_jobs_and_pending_jobs_of_configured_destinations(
    acme: TenantScope, globex: TenantScope, connection: Connection
) -> None:
    await job(connection, "acme")
    await create_endpoint(acme)
    await create_endpoint(globex)
    await record_failure(connection, await job(connection, "acme", BLOCKING, entity_key="a"))
    await job(connection, "acme", {"status": "'blocked'"}, entity_key="a")
    running, foreign = await job(connection, "acme", RUNNING), await job(connection, "globex")
    delivered = await job(connection, "acme", DONE, destination="billing")
    waiting = await job(connection, "acme", destination="billing")
    expected = erasure.ErasedTenant(endpoints=1, deleted=3, erased=1, kept=1, left=1)
    assert await erasure.erase_tenant(acme, dry_run=True) == expected
    assert await erasure.erase_tenant(acme) == expected
    assert await rows(connection, "SELECT id, tenant, status, payload IS NULL FROM outbox.job ORDER BY id") == [
        (running, "acme", "running", False),
        (foreign, "globex", "pending", False),
        (delivered, None, "discarded", True),
        (waiting, "acme", "pending", False),
    ]
    assert await rows(connection, "SELECT tenant FROM outbox.endpoint") == [("globex",)]
    assert await rows(connection, "SELECT FROM outbox.attempt") == []


async def test_tenant_erasure_deletes_jobs_in_bounded_batches(acme: TenantScope, connection: Connection) -> None:
    await connection.execute(MANY, ("order.paid", erasure.SCAN_SIZE + 1))
    first = await erasure.erase_tenant(acme)
    assert first.deleted == erasure.SCAN_SIZE
    assert await erasure.erase_tenant(acme, cursor=first.cursor) == erasure.ErasedTenant(deleted=1)
