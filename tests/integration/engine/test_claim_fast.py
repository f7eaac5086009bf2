"""Which jobs the fast claim starts, and when it reports that the general claim (claim.sql) may find more."""

from dataclasses import replace

import pytest
from psycopg import AsyncConnection

from tests.support.engine.jobs import Jobs, claim, dead, release, retry
from tests.support.engine.store import Store

WIDTH = 4


async def fast_claim(store: Store) -> tuple[list[int], bool]:
    """Runs a fast claim. Returns the ids of the started jobs, and whether more jobs may be due."""
    jobs, more = await store.claim_fast("a", batch_size=WIDTH)
    return sorted(job.id for job in jobs), bool(more)


async def test_fast_claim_starts_due_jobs_from_every_index_range(store: Store, jobs: Jobs) -> None:
    ids = [await jobs.add(key, priority=priority) for key, priority in ((None, 0), ("e", 3), ("f", 1))]
    await jobs.change(ids[0], "attempts = 1, claims = 1")
    await jobs.add("later", run_at="2222-02-02")
    await jobs.add(destination="b")
    assert await fast_claim(store) == (ids, False)
    assert await fast_claim(store) == ([], False)


async def test_fast_claim_returns_the_same_job_fields_as_the_batch_claim(store: Store, jobs: Jobs) -> None:
    await jobs.add("e", headers='{"x-a": "1"}', traceparent="tp", tracestate="ts", max_attempts=7)
    [[job], _] = await store.claim_fast("a", batch_size=WIDTH)
    await store.settle([release(job)])
    [same] = await claim(store)
    assert replace(same, claims=1, locked_by=job.locked_by) == job


@pytest.mark.parametrize("holder", ["running", "in backoff", "dead"])
async def test_fast_claim_leaves_a_job_pending_if_an_earlier_job_holds_its_lane(
    store: Store, jobs: Jobs, holder: str
) -> None:
    first = await jobs.add("e")
    [job] = await claim(store)
    if holder != "running":
        await store.settle([retry(job) if holder == "in backoff" else dead(job, blocks=True)])
    second = await jobs.add("e")
    assert await fast_claim(store) == ([], True)
    assert (await jobs.statuses(first, second))[1] == "pending"


async def test_fast_claim_reports_more_due_jobs_when_its_batch_is_full(store: Store, jobs: Jobs) -> None:
    ids = await jobs.add_many(WIDTH + 1)
    assert await fast_claim(store) == (ids[:WIDTH], True)


async def test_fast_claim_limits_each_destination_separately_and_skips_a_paused_one(
    store: Store, jobs: Jobs, connection: AsyncConnection
) -> None:
    ids = await jobs.add_many(WIDTH + 1)
    other, _ = [await jobs.add("e", destination=name) for name in ("b", "c")]
    await connection.execute("INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('c', now(), '')")
    started, with_more = await store.claim_fast("a", "b", "c", batch_size=WIDTH)
    assert (sorted(job.id for job in started), with_more) == ([*ids[:WIDTH], other], {"a"})


async def test_full_fast_claim_starts_the_most_urgent_jobs(store: Store, jobs: Jobs) -> None:
    ids = await jobs.add_many(WIDTH)
    urgent = await jobs.add(priority=0)
    assert await fast_claim(store) == ([*ids[:-1], urgent], True)
