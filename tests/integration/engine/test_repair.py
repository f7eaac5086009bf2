"""Repairing stranded lanes, and unblocking lanes held by a dead job after `on_dead` changes to `skip`."""

import pytest

from relay.engine.lanes.repair import repair_stranded, skip_dead_holders
from tests.support.engine.fixtures import ROLES
from tests.support.engine.jobs import Jobs, claim, claim_ids, dead, retry
from tests.support.engine.store import Store

START = ("", "")


async def strand(jobs: Jobs, lanes: int, destination: str = "a") -> None:
    """Creates stranded lanes, in which the first job is blocked and no job is running."""
    await jobs.connection.execute(
        """INSERT INTO outbox.job (destination, topic, entity_key, payload, status)
           SELECT %s, 't', 'e' || to_char(n, 'FM00000'), '{}', 'blocked'
             FROM generate_series(1, %s) n, generate_series(1, 2)""",
        [destination, lanes],
    )


@pytest.mark.parametrize("role", list(ROLES), indirect=True)
async def test_repair_makes_the_first_job_of_a_stranded_lane_pending(store: Store, jobs: Jobs) -> None:
    await strand(jobs, 1)
    assert await repair_stranded(store.database, START, limit=10) == ([("a", "e00001")], START)
    assert await jobs.statuses() == ["pending", "blocked"]
    assert await claim_ids(store) == [1]


async def test_lanes_that_are_not_stranded_are_left_unchanged(store: Store, jobs: Jobs) -> None:
    for lane in ("running", "retried", "standing"):
        await jobs.add_many(2, lane)
    lanes = {job.entity_key: job for job in await claim(store)}
    await store.settle([retry(lanes["retried"]), dead(lanes["standing"], blocks=True)])
    await jobs.add_many(2, "pending")
    await jobs.add_many(2)
    before = await jobs.value("SELECT array_agg(xmin::text ORDER BY id) FROM outbox.job")
    assert await repair_stranded(store.database, START, limit=10) == ([], START)
    assert await jobs.value("SELECT array_agg(xmin::text ORDER BY id) FROM outbox.job") == before


async def test_job_blocked_by_a_running_job_with_a_higher_id_needs_no_repair(store: Store, jobs: Jobs) -> None:
    late = await jobs.skip_id()
    await jobs.add("e")
    await claim(store)
    await jobs.add("e", id=late)
    await claim(store)
    assert await jobs.statuses() == ["blocked", "running"]
    assert await repair_stranded(store.database, START, limit=10) == ([], START)


async def test_stranded_lane_scan_resumes_from_its_cursor(store: Store, jobs: Jobs) -> None:
    await strand(jobs, 5)
    await strand(jobs, 2, destination="b")
    healed, after = [], START
    steps = []
    while True:
        found, after = await repair_stranded(store.database, after, limit=2)
        healed += found
        steps.append(len(found))
        if after == START:
            break
    assert steps == [2, 2, 2, 1]
    assert healed == [("a", f"e0000{n}") for n in range(1, 6)] + [("b", "e00001"), ("b", "e00002")]


async def test_one_stranded_lane_is_found_among_thousands(store: Store, jobs: Jobs) -> None:
    await strand(jobs, 2500)
    await jobs.connection.execute("UPDATE outbox.job SET status = 'pending' WHERE entity_key <> 'e02222'")
    found, calls, after = [], 0, START
    while calls == 0 or after != START:
        healed, after = await repair_stranded(store.database, after, limit=1000)
        found += healed
        calls += 1
    assert (found, calls) == ([("a", "e02222")], 3)
    assert await jobs.stranded() == []


@pytest.mark.parametrize("role", list(ROLES), indirect=True)
async def test_skip_dead_holders_unblocks_the_job_behind_a_dead_job(store: Store, jobs: Jobs) -> None:
    head, second = await jobs.add_many(2, "e")
    await store.settle([dead((await claim(store))[0], blocks=True)])
    assert await skip_dead_holders(store.database, ["a"], limit=10) == 1
    assert await jobs.statuses(head, second) == ["dead", "pending"]
    assert await claim_ids(store) == [second]


async def test_skip_dead_holders_leaves_other_destinations_blocked(store: Store, jobs: Jobs) -> None:
    head, second = await jobs.add_many(2, "e", destination="b")
    await store.settle([dead((await claim(store, "b"))[0], blocks=True)])
    assert await skip_dead_holders(store.database, ["a"], limit=10) == 0
    assert await jobs.statuses(head, second) == ["dead", "blocked"]


async def test_skip_dead_holders_unblocks_at_most_limit_lanes_per_call(store: Store, jobs: Jobs) -> None:
    for lane in range(5):
        await jobs.add_many(2, f"e{lane}")
    await store.settle([dead(job, blocks=True) for job in await claim(store)])
    assert [await skip_dead_holders(store.database, ["a"], limit=2) for _ in range(4)] == [2, 2, 1, 0]
    assert await jobs.count("pending") == 5


async def test_skip_dead_holders_ignores_a_dead_job_without_an_entity_key(store: Store, jobs: Jobs) -> None:
    await jobs.add()
    await store.settle([dead((await claim(store))[0], blocks=False)])
    assert await skip_dead_holders(store.database, ["a"], limit=10) == 0
