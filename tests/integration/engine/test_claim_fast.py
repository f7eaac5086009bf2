"""Which jobs the short claim starts, and when it says that claim.sql may find more."""

from dataclasses import replace

import pytest

from tests.support.engine.jobs import Jobs, claim, dead, release, retry
from tests.support.engine.store import Store

WIDTH = 4


async def claim_few(store: Store) -> tuple[list[int], bool]:
    """Returns the ids of the started jobs, and whether others may be due."""
    jobs, more = await store.claim_fast("a", batch_size=WIDTH)
    return sorted(job.id for job in jobs), more


async def test_due_jobs_of_every_range_start(store: Store, jobs: Jobs) -> None:
    ids = [await jobs.add(key, priority=priority) for key, priority in ((None, 0), ("e", 3), ("f", 1))]
    await jobs.change(ids[0], "attempts = 1, claims = 1")
    await jobs.add("later", run_at="2222-02-02")
    await jobs.add(destination="b")
    assert await claim_few(store) == (ids, False)
    assert await claim_few(store) == ([], False)


async def test_its_jobs_are_those_of_the_long_claim(store: Store, jobs: Jobs) -> None:
    await jobs.add("e", headers='{"x-a": "1"}', traceparent="tp", tracestate="ts", max_attempts=7)
    [[job], _] = await store.claim_fast("a", batch_size=WIDTH)
    await store.settle([release(job)])
    [same] = await claim(store)
    assert replace(same, claims=1, locked_by=job.locked_by) == job


@pytest.mark.parametrize("holder", ["running", "in backoff", "dead"])
async def test_a_job_behind_the_holder_of_its_lane_is_left_due(store: Store, jobs: Jobs, holder: str) -> None:
    first = await jobs.add("e")
    [job] = await claim(store)
    if holder != "running":
        await store.settle([retry(job) if holder == "in backoff" else dead(job, blocks=True)])
    second = await jobs.add("e")
    assert await claim_few(store) == ([], True)
    assert (await jobs.statuses(first, second))[1] == "pending"


async def test_more_jobs_may_be_due_than_it_starts(store: Store, jobs: Jobs) -> None:
    ids = await jobs.add_many(WIDTH + 1)
    assert await claim_few(store) == (ids[:WIDTH], True)
