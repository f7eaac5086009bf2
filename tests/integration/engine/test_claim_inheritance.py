"""A holder inherits the priority of a more urgent job of its lane, so that this job does not wait for an import."""

import pytest

from relay.model.claim import ClaimRange
from tests.support.engine.jobs import PAYLOAD_BUDGET, Jobs, claim, claim_ids, done, ranges, release, retry
from tests.support.engine.store import Store

# Every eighth claim searches in this order.
LEAST_URGENT_FIRST = (3, 2, 1, 0)


async def imported(jobs: Jobs) -> int:
    """Inserts an import whose last job is of the entity `e`, and returns that job."""
    await jobs.add_many(5, priority=3)
    return await jobs.add("e", priority=3)


async def priorities(jobs: Jobs, *ids: int) -> list[int]:
    return [(await jobs.row(id_))["priority"] for id_ in ids]


async def delivered(store: Store, number: int) -> list[int]:
    """Delivers so many jobs through one slot."""
    ids = []
    for _ in range(number):
        [job] = await claim(store, free=1, width=1)
        await store.settle([done(job)])
        ids.append(job.id)
    return ids


async def test_a_holder_that_loses_the_slot_to_the_import_is_next(store: Store, jobs: Jobs) -> None:
    holder, urgent = await imported(jobs), await jobs.add("e")
    assert holder not in await claim_ids(store, free=1, width=1, priorities=LEAST_URGENT_FIRST)
    assert await jobs.statuses(holder, urgent) == ["pending", "blocked"]
    assert await delivered(store, 2) == [holder, urgent]


async def test_a_holder_that_loses_the_slot_to_a_more_urgent_job_is_next(store: Store, jobs: Jobs) -> None:
    holder, urgent, first = await imported(jobs), await jobs.add("e"), await jobs.add(priority=0)
    assert await delivered(store, 3) == [first, holder, urgent]


async def test_a_retry_that_finds_no_slot_for_retries_is_next(store: Store, jobs: Jobs) -> None:
    holder, urgent = await imported(jobs), await jobs.add("e")
    await jobs.change(holder, "attempts = 1, claims = 1")
    assert (await store.claim([ClaimRange("a", 1, 1, 1, retries_free=0)], payload_bytes=PAYLOAD_BUDGET)).jobs == []
    assert await delivered(store, 2) == [holder, urgent]


@pytest.mark.parametrize("outcome", [release, lambda job: retry(job, 0.0)], ids=["released", "failed"])
@pytest.mark.parametrize("ran_before", [False, True], ids=["started for the urgent job", "running already"])
async def test_a_holder_that_is_not_delivered_stays_urgent(store: Store, jobs: Jobs, outcome, ran_before) -> None:
    holder = await jobs.add("e", priority=3)
    started = await claim(store) if ran_before else []
    urgent = await jobs.add("e")
    [running] = started + await claim(store)
    await jobs.add_many(5, priority=3)
    assert len((await store.settle([outcome(running)])).tokens) == 1
    assert await delivered(store, 2) == [holder, urgent]


@pytest.mark.parametrize(
    "state", ["run_at = now() + interval '1 hour'", "status = 'dead', finished_at = now()"], ids=["later", "dead"]
)
async def test_only_the_priority_changes_of_a_holder_that_cannot_run(store: Store, jobs: Jobs, state: str) -> None:
    holder, _ = await jobs.add("e", priority=3), await jobs.add("e")
    await jobs.change(holder, state)
    before = await jobs.row(holder)
    assert await claim(store) == []
    assert await jobs.row(holder) == before | {"priority": 1}


async def test_a_holder_enters_its_new_range_behind_every_mark(store: Store, jobs: Jobs) -> None:
    holder, _ = await imported(jobs), await jobs.add("e")
    mark = await jobs.value("SELECT now()")
    await claim(store, free=1, width=1, priorities=LEAST_URGENT_FIRST)
    assert (await jobs.row(holder))["run_at"] >= mark


async def test_each_holder_inherits_the_most_urgent_priority_of_its_own_lane(store: Store, jobs: Jobs) -> None:
    lanes = {"a": (3, 2, 0), "b": (3, 2), "c": (1, 3), "d": (3, 3)}
    ids = [await jobs.add(key, priority=priority) for key, lane in lanes.items() for priority in lane]
    await claim(store, free=2)
    assert await priorities(jobs, *ids) == [0, 2, 0, 2, 2, 1, 3, 3, 3]


async def test_a_holder_that_inherits_nothing_keeps_its_place(store: Store, jobs: Jobs) -> None:
    holder, _ = await imported(jobs), await jobs.add("e", priority=3)
    before = await jobs.row(holder)
    await store.claim(ranges(free=1), payload_bytes=PAYLOAD_BUDGET)
    assert await jobs.row(holder) == before
