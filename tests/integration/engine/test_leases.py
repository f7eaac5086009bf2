"""The statements that renew leases and reclaim jobs whose lease has expired."""

from collections.abc import Awaitable, Callable

import psycopg
import pytest

from tests.support.engine.fixtures import ROLES
from tests.support.engine.jobs import LEASE_S, Jobs, claim, claim_ids, done, reclaim, retry, webhook
from tests.support.engine.store import Store

ROW_LOCK = b"SELECT FROM outbox.job WHERE id = %s FOR UPDATE"
EXPIRED = "locked_until = now() - interval '1 s'"
# With `max_attempts` of 1, this simulates an expired lease on the one extra attempt that a reclaim grants.
EXTRA_EXPIRED = f"{EXPIRED}, attempts = 2, claims = 2"


async def test_renewal_extends_the_lease_from_the_current_time(store: Store, jobs: Jobs) -> None:
    id_ = await jobs.add()
    [job] = await claim(store)
    await jobs.change(id_, EXPIRED)
    assert await store.renew([job.token]) == ({id_}, set())
    assert await jobs.value("SELECT locked_until > now() + %s / 2 * interval '1 s' FROM outbox.job", LEASE_S)


async def test_renewal_reports_a_lost_lease_after_another_replica_claims_the_job(
    store: Store, other: Store, jobs: Jobs
) -> None:
    kept, taken = await jobs.add_many(2)
    mine = await claim(store)
    await jobs.change(taken, EXPIRED)
    await reclaim(other)
    await claim(other)
    assert await store.renew([job.token for job in mine]) == ({kept}, {taken})
    assert await jobs.replica(taken) == "second"


async def test_renewal_reports_a_lost_lease_after_a_newer_claim(store: Store, jobs: Jobs) -> None:
    id_ = await jobs.add()
    [job] = await claim(store)
    await jobs.change(id_, "claims = 2")
    assert await store.renew([job.token]) == (set(), {id_})


async def test_renewal_reports_a_lost_lease_if_a_database_crash_lost_the_claim(store: Store, jobs: Jobs) -> None:
    id_ = await jobs.add()
    [forgotten] = await claim(store)
    await jobs.forget(id_)
    [newer] = await claim(store)
    assert newer.claims == forgotten.claims
    assert await store.renew([forgotten.token]) == (set(), {id_})
    assert await store.renew([newer.token]) == ({id_}, set())


async def test_renewal_reports_a_lost_lease_for_a_settled_job(store: Store, jobs: Jobs) -> None:
    id_ = await jobs.add()
    [job] = await claim(store)
    await store.settle([done(job)])
    assert await store.renew([job.token]) == (set(), {id_})


async def test_renewal_reports_a_lost_lease_for_a_deleted_job(store: Store) -> None:
    assert await store.renew([(12345, 1, "first 1")]) == (set(), {12345})


async def test_lease_of_a_locked_row_is_neither_renewed_nor_reported_lost(
    store: Store, jobs: Jobs, database: str
) -> None:
    locked, free = await jobs.add_many(2)
    mine = await claim(store)
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute(ROW_LOCK, [locked])
        assert await store.renew([job.token for job in mine]) == ({free}, set())


async def test_reclaimed_job_is_due_immediately(store: Store, other: Store, jobs: Jobs) -> None:
    id_ = await jobs.add()
    await claim(store)
    await jobs.change(id_, EXPIRED)
    [taken] = await reclaim(other)
    assert (taken.id, taken.destination, taken.entity_key, taken.status) == (id_, "a", None, "pending")
    assert taken.locked_by == "first"
    assert await claim_ids(other) == [id_]


async def test_reclaim_records_a_lease_expired_attempt(store: Store, other: Store, jobs: Jobs) -> None:
    id_ = await jobs.add()
    await claim(store)
    await jobs.change(id_, EXPIRED)
    await reclaim(other)
    kept = await jobs.connection.execute("SELECT job_id, claim, attempt, replica, error_class FROM outbox.attempt")
    assert await kept.fetchall() == [(id_, 1, 1, "first", "lease_expired")]


async def test_job_with_a_valid_lease_is_not_reclaimed(store: Store, other: Store, jobs: Jobs) -> None:
    await jobs.add()
    await claim(store)
    assert await reclaim(other) == []


async def test_jobs_of_unknown_destinations_are_not_reclaimed(store: Store, other: Store, jobs: Jobs) -> None:
    id_ = await jobs.add()
    await claim(store)
    await jobs.change(id_, EXPIRED)
    assert await reclaim(other, webhook("b")) == []
    assert await jobs.statuses(id_) == ["running"]


async def test_expired_leases_query_skips_a_locked_row(store: Store, jobs: Jobs, database: str) -> None:
    id_ = await jobs.add()
    await claim(store)
    await jobs.change(id_, EXPIRED)
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute(ROW_LOCK, [id_])
        assert await store.expired_leases([webhook()], limit=10) == ([], 0.0)


async def test_reclaim_skips_a_job_locked_after_its_expired_lease_was_found(
    store: Store, other: Store, jobs: Jobs, database: str
) -> None:
    locked, free = await jobs.add_many(2)
    await claim(store)
    await jobs.connection.execute("UPDATE outbox.job SET locked_until = now() - interval '1 s'")
    seen, _ = await other.expired_leases([webhook()], limit=10)
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute(ROW_LOCK, [locked])
        assert [job.id for job in await other.reclaim([webhook()], seen)] == [free]


@pytest.mark.parametrize("since", ["renewed", "settled", "claimed anew"])
async def test_reclaim_skips_a_job_changed_after_its_expired_lease_was_found(
    store: Store, other: Store, jobs: Jobs, since: str
) -> None:
    id_ = await jobs.add()
    [running] = await claim(store)
    await jobs.change(id_, EXPIRED)
    seen, _ = await other.expired_leases([webhook()], limit=10)
    if since == "renewed":
        await jobs.change(id_, "locked_until = now() + interval '1 h'")
    else:
        await store.settle([retry(running, 0.0)])
    if since == "claimed anew":
        await claim(store)
        await jobs.change(id_, EXPIRED)
    before = await jobs.row(id_)
    assert await other.reclaim([webhook()], seen) == []
    assert await jobs.row(id_) == before


async def test_expired_leases_query_postpones_the_next_check_only_while_no_job_is_running(
    store: Store, jobs: Jobs
) -> None:
    await jobs.add()
    assert await store.expired_leases([webhook()], limit=10) == ([], LEASE_S / 3)
    [job] = await claim(store)
    assert await store.expired_leases([webhook()], limit=10) == ([], 0.0)
    await jobs.change(job.id, EXPIRED)
    assert await store.expired_leases([webhook()], limit=10) == ([job.token], 0.0)


async def test_reclaim_takes_at_most_limit_jobs_per_call(store: Store, other: Store, jobs: Jobs) -> None:
    await jobs.add_many(5)
    await claim(store)
    await jobs.connection.execute("UPDATE outbox.job SET locked_until = now() - interval '1 s'")
    taken = [len(await reclaim(other, limit=2)) for _ in range(4)]
    assert taken == [2, 2, 1, 0]


async def test_no_job_is_reclaimed_twice(
    replica: Callable[..., Awaitable[Store]], store: Store, other: Store, jobs: Jobs, database: str
) -> None:
    first, second = await jobs.add_many(2)
    await claim(await replica("dead"))
    await jobs.connection.execute("UPDATE outbox.job SET locked_until = now() - interval '1 s'")
    async with await psycopg.AsyncConnection.connect(database) as blocker:
        await blocker.execute(ROW_LOCK, [first])
        assert [job.id for job in await reclaim(store)] == [second]
    assert [job.id for job in await reclaim(other)] == [first]


@pytest.mark.parametrize("role", list(ROLES), indirect=True)
async def test_reclaimed_job_stays_first_in_its_lane(store: Store, other: Store, jobs: Jobs) -> None:
    head, second = await jobs.add_many(2, "e")
    await claim(store)
    await jobs.change(head, EXPIRED)
    await reclaim(other)
    assert await jobs.statuses(head, second) == ["pending", "blocked"]
    assert await claim_ids(other) == [head]


async def test_job_whose_lease_keeps_expiring_is_dead_after_one_extra_attempt(
    store: Store, other: Store, jobs: Jobs
) -> None:
    id_ = await jobs.add()
    for attempt in range(1, 5):
        assert await claim_ids(store) == [id_]
        await jobs.change(id_, EXPIRED)
        [taken] = await reclaim(other, webhook(max_attempts=3))
        assert taken.status == ("pending" if attempt < 4 else "dead")
    row = await jobs.row(id_)
    assert (row["status"], row["attempts"], row["holds_lane"]) == ("dead", 4, False)
    assert await jobs.value("SELECT count(*) FROM outbox.attempt") == 4


async def test_redriven_job_also_gets_one_extra_attempt_after_an_expired_lease(
    store: Store, other: Store, jobs: Jobs
) -> None:
    id_ = await jobs.add()
    await jobs.change(id_, "attempts = 0, claims = 12, redrive = true")
    statuses = []
    for _ in range(2):
        await claim(store)
        await jobs.change(id_, EXPIRED)
        statuses += [job.status for job in await reclaim(other, webhook(max_attempts=1))]
    assert statuses == ["pending", "dead"]


async def test_reclaimed_job_is_dead_if_its_attempts_exceed_a_lowered_max_attempts(
    store: Store, other: Store, jobs: Jobs
) -> None:
    id_ = await jobs.add(attempts=7, claims=7)
    await claim(store)
    await jobs.change(id_, EXPIRED)
    assert [job.status for job in await reclaim(other, webhook(max_attempts=5))] == ["dead"]


@pytest.mark.parametrize(("own", "status"), [(1, "dead"), (2, "pending")])
async def test_reclaim_prefers_the_jobs_max_attempts_to_the_destination_setting(
    store: Store, other: Store, jobs: Jobs, own: int, status: str
) -> None:
    id_ = await jobs.add(max_attempts=own)
    await claim(store)
    await jobs.change(id_, EXTRA_EXPIRED)
    await reclaim(other, webhook(max_attempts=3 - own))
    assert await jobs.statuses(id_) == [status]


@pytest.mark.parametrize("role", list(ROLES), indirect=True)
async def test_job_made_dead_by_a_reclaim_blocks_its_lane(store: Store, other: Store, jobs: Jobs) -> None:
    head, second = await jobs.add_many(2, "e")
    await claim(store)
    await jobs.change(head, EXTRA_EXPIRED)
    await reclaim(other, webhook(max_attempts=1))
    assert await jobs.statuses(head, second) == ["dead", "blocked"]
    assert await claim(store) == []


@pytest.mark.parametrize("role", list(ROLES), indirect=True)
async def test_job_made_dead_by_a_reclaim_does_not_block_its_lane_with_on_dead_skip(
    store: Store, other: Store, jobs: Jobs
) -> None:
    head, second = await jobs.add_many(2, "e")
    await claim(store)
    await jobs.change(head, EXTRA_EXPIRED)
    await reclaim(other, webhook(max_attempts=1, on_dead="skip"))
    assert await jobs.statuses(head, second) == ["dead", "pending"]
    assert await claim_ids(other) == [second]
