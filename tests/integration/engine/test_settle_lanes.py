"""A settle advances its lanes in the same transaction, whatever the database role's default settings."""

from collections.abc import Awaitable, Callable

import pytest
from psycopg import sql

from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database
from relay.operator.destinations.registry import Destinations
from tests.support.engine.fixtures import ROLES
from tests.support.engine.jobs import Jobs, claim, claim_ids, dead, done, release, retry, settled_ids
from tests.support.engine.store import Store

pytestmark = pytest.mark.parametrize("role", list(ROLES), indirect=True)


async def test_chained_job_starts_in_the_same_transaction_as_the_settle(store: Store, jobs: Jobs) -> None:
    head, second, third = await jobs.add_many(3, "e")
    [job] = await claim(store)
    settled = await store.settle([done(job, chain=True)])
    assert [(job.id, job.attempts, job.claims, job.chained) for job in settled.started] == [(second, 1, 1, 1)]
    assert settled.due == []
    assert await jobs.statuses(head, second, third) == ["done", "running", "blocked"]
    # The same transaction wrote both rows.
    assert await jobs.value("SELECT count(DISTINCT xmin::text) FROM outbox.job WHERE id <= %s", second) == 1


async def test_chained_job_contains_the_values_of_its_row(store: Store, jobs: Jobs) -> None:
    await jobs.add("e")
    await jobs.add("e", payload='{"n": 2}', headers='{"x-a": "1"}', max_attempts=3)
    settled = await store.settle([done((await claim(store))[0], chain=True)])
    [job] = settled.started
    assert (job.body, job.headers, job.max_attempts, job.entity_key) == (b'{"n": 2}', {"x-a": "1"}, 3, "e")
    assert await jobs.replica(job.id) == "first"


async def test_chaining_runs_all_jobs_of_a_lane_in_order(store: Store, jobs: Jobs) -> None:
    ids = await jobs.add_many(10, "e")
    seen, running = [], await claim(store)
    while running:
        seen += [job.id for job in running]
        assert await jobs.count("running") == 1
        running = (await store.settle([done(job, chain=True) for job in running])).started
    assert seen == ids


async def test_settle_without_chaining_makes_the_next_blocked_job_due(store: Store, jobs: Jobs) -> None:
    head, second, third = await jobs.add_many(3, "e")
    settled = await store.settle([done((await claim(store))[0])])
    assert (settled.started, settled.due) == ([], ["a"])
    assert await jobs.statuses(head, second, third) == ["done", "pending", "blocked"]
    assert await claim_ids(store) == [second]


async def test_chaining_also_starts_a_next_job_that_is_still_pending(store: Store, jobs: Jobs) -> None:
    await jobs.add("e")
    [job] = await claim(store)
    second = await jobs.add("e")
    assert [job.id for job in (await store.settle([done(job, chain=True)])).started] == [second]


async def test_chaining_does_not_start_a_scheduled_job_early(store: Store, jobs: Jobs) -> None:
    await jobs.add("e")
    [job] = await claim(store)
    second = await jobs.add("e", run_at=sql.SQL("now() + interval '1 hour'"))
    due_at = (await jobs.row(second))["run_at"]
    settled = await store.settle([done(job, chain=True)])
    assert (settled.started, settled.due) == ([], [])
    row = await jobs.row(second)
    assert (row["status"], row["run_at"]) == ("pending", due_at)


@pytest.mark.parametrize("chain", [True, False])
async def test_jobs_behind_a_retry_stay_blocked(store: Store, jobs: Jobs, *, chain: bool) -> None:
    head, second = await jobs.add_many(2, "e")
    settled = await store.settle([retry((await claim(store))[0], chain=chain)])
    assert settled.started == []
    assert await jobs.statuses(head, second) == ["pending", "blocked"]
    assert await claim(store) == []


async def test_released_job_stays_first_in_its_lane(store: Store, jobs: Jobs) -> None:
    head, second = await jobs.add_many(2, "e")
    await store.settle([release((await claim(store))[0])])
    assert await jobs.statuses(head, second) == ["pending", "blocked"]
    assert await claim_ids(store) == [head]


@pytest.mark.parametrize("chain", [True, False])
async def test_dead_job_blocks_its_lane_with_on_dead_block(store: Store, jobs: Jobs, *, chain: bool) -> None:
    head, second = await jobs.add_many(2, "e")
    settled = await store.settle([dead((await claim(store))[0], blocks=True, chain=chain)])
    assert settled.started == []
    assert await claim(store) == []
    assert await jobs.statuses(head, second) == ["dead", "blocked"]


async def test_job_after_a_dead_job_starts_with_on_dead_skip(store: Store, jobs: Jobs) -> None:
    head, second = await jobs.add_many(2, "e")
    settled = await store.settle([dead((await claim(store))[0], blocks=False, chain=True)])
    assert [job.id for job in settled.started] == [second]
    assert await jobs.statuses(head, second) == ["dead", "running"]


@pytest.mark.parametrize("chain", [True, False])
async def test_chaining_does_not_start_a_job_of_a_paused_destination(
    open_database: Callable[..., Awaitable[Database]], store: Store, jobs: Jobs, *, chain: bool
) -> None:
    head, second = await jobs.add_many(2, "e")
    [job] = await claim(store)
    await Destinations(await open_database()).pause("a", "maintenance")
    assert (await store.settle([done(job, chain=chain)])).started == []
    assert await jobs.statuses(head, second) == ["done", "pending"]


async def test_stale_outcome_does_not_start_a_second_job_in_its_lane(store: Store, other: Store, jobs: Jobs) -> None:
    head, second = await jobs.add_many(2, "e")
    [old] = await claim(store)
    await jobs.change(head, "locked_by = 'second', claims = 2")
    settled = await store.settle([done(old, chain=True)])
    assert (settled_ids(settled), settled.started) == (set(), [])
    assert await jobs.statuses(head, second) == ["running", "blocked"]
    assert await claim(other) == []


async def test_stale_outcome_does_not_start_an_earlier_job_while_its_lane_has_a_running_job(
    store: Store, jobs: Jobs
) -> None:
    lower = await jobs.skip_id()
    running = await jobs.add("e")
    [old] = await claim(store)
    await jobs.change(running, "locked_by = 'second', claims = 2")
    await jobs.add("e", id=lower)
    assert await claim(store) == []
    with pytest.raises(CONFLICT_ERRORS):
        await store.settle([done(old, chain=True)])
    # After a conflict, the settler retries without chaining.
    assert (await store.settle([done(old)])).started == []
    assert await claim(store) == []
    assert await jobs.statuses(lower, running) == ["blocked", "running"]


async def test_each_lane_in_a_batch_advances_according_to_its_own_outcome(store: Store, jobs: Jobs) -> None:
    for lane in ("chained", "queued", "retried", "standing"):
        await jobs.add_many(2, lane)
    lanes = {job.entity_key: job for job in await claim(store)}
    settled = await store.settle(
        [
            done(lanes["chained"], chain=True),
            done(lanes["queued"]),
            retry(lanes["retried"], chain=True),
            dead(lanes["standing"], blocks=True, chain=True),
        ]
    )
    assert [job.entity_key for job in settled.started] == ["chained"]
    assert settled.due == ["a"]
    assert await jobs.count("blocked") == 2
    assert await jobs.stranded() == []


async def test_settle_does_not_change_lanes_of_other_destinations(store: Store, jobs: Jobs) -> None:
    await jobs.add("e")
    there = await jobs.add_many(2, "e", destination="b")
    await claim(store, "b")
    [job] = await claim(store)
    await store.settle([done(job, chain=True)])
    assert await jobs.statuses(*there) == ["running", "blocked"]
