"""The repair of stranded lanes, and of lanes that a dead job blocks after a change of policy."""

import pytest

from relay.engine.lanes.repair import repair_stranded, skip_dead_holders
from tests.support.engine.fixtures import ROLES
from tests.support.engine.jobs import Jobs, claim, claim_ids, dead, retry
from tests.support.engine.store import Store

START = ("", "")


async def strand(jobs: Jobs, lanes: int, destination: str = "a") -> None:
    """Creates stranded lanes: the first job is blocked, and none runs."""
    await jobs.connection.execute(
        """INSERT INTO outbox.job (destination, topic, entity_key, payload, status)
           SELECT %s, 't', 'e' || to_char(n, 'FM00000'), '{}', 'blocked'
             FROM generate_series(1, %s) n, generate_series(1, 2)""",
        [destination, lanes],
    )


@pytest.mark.parametrize("role", list(ROLES), indirect=True)
async def test_a_stranded_lane_is_repaired(store: Store, jobs: Jobs) -> None:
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


async def test_a_late_lower_id_behind_a_running_job_is_not_stranded(store: Store, jobs: Jobs) -> None:
    late = await jobs.skip_id()
    await jobs.add("e")
    await claim(store)
    await jobs.add("e", id=late)
    await claim(store)
    assert await jobs.statuses() == ["blocked", "running"]
    assert await repair_stranded(store.database, START, limit=10) == ([], START)


async def test_a_walk_continues_where_the_previous_one_stopped(store: Store, jobs: Jobs) -> None:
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
async def test_a_lane_behind_a_dead_job_is_unblocked_under_skip(store: Store, jobs: Jobs) -> None:
    head, second = await jobs.add_many(2, "e")
    await store.settle([dead((await claim(store))[0], blocks=True)])
    assert await skip_dead_holders(store.database, ["a"], limit=10) == 1
    assert await jobs.statuses(head, second) == ["dead", "pending"]
    assert await claim_ids(store) == [second]


async def test_blocked_lanes_of_other_destinations_stay_blocked(store: Store, jobs: Jobs) -> None:
    head, second = await jobs.add_many(2, "e", destination="b")
    await store.settle([dead((await claim(store, "b"))[0], blocks=True)])
    assert await skip_dead_holders(store.database, ["a"], limit=10) == 0
    assert await jobs.statuses(head, second) == ["dead", "blocked"]


async def test_no_more_lanes_than_the_limit_are_unblocked(store: Store, jobs: Jobs) -> None:
    for lane in range(5):
        await jobs.add_many(2, f"e{lane}")
    await store.settle([dead(job, blocks=True) for job in await claim(store)])
    assert [await skip_dead_holders(store.database, ["a"], limit=2) for _ in range(4)] == [2, 2, 1, 0]
    assert await jobs.count("pending") == 5


async def test_a_dead_job_without_an_entity_key_blocks_no_lane(store: Store, jobs: Jobs) -> None:
    await jobs.add()
    await store.settle([dead((await claim(store))[0], blocks=False)])
    assert await skip_dead_holders(store.database, ["a"], limit=10) == 0
