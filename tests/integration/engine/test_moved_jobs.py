"""A lane follows the positions of its jobs, which differ from the ids if jobs have moved."""

import random

import pytest

from tests.support.engine.jobs import claim, dead, done, retry
from tests.support.engine.lane import deliver, redrive
from tests.support.moves import move_jobs

#: More jobs than outbox.first_in_lane reads before it uses its cache.
MANY = 40
ROWS_READ = (
    "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relnamespace = 'outbox'::regnamespace"
)
HOLDER = """
    SELECT outbox.advance_lane('a', 'e', j.id) FROM outbox.job j
     WHERE j.holds_lane AND j.destination = 'a' AND j.entity_key BETWEEN 'e' AND 'e'
     ORDER BY j.destination, j.entity_key, j.id LIMIT 1"""


async def test_moved_job_follows_the_job_that_overtook_it(store, jobs):
    moved, overtaking = await jobs.add_many(2, "e")
    await move_jobs(jobs.connection, moved)
    later = await jobs.add("e")
    assert await deliver(store) == [overtaking, moved, later]


async def test_claimed_job_has_its_position(store, jobs):
    moved = await jobs.add("e")
    [position] = await move_jobs(jobs.connection, moved)
    assert [(job.id, job.position) for job in await claim(store)] == [(moved, position)]


async def test_moved_job_without_a_payload_is_not_chained(store, jobs):
    moved, _ = await jobs.add_many(2, "e")
    await move_jobs(jobs.connection, moved)
    [job] = await claim(store)
    await jobs.change(moved, "claims = 1, payload = NULL")
    assert (await store.settle([done(job, chain=True)])).started == []


@pytest.mark.parametrize("seed", range(4))
async def test_lane_is_delivered_in_the_order_of_positions(store, jobs, seed):
    rng = random.Random(seed)
    ids = await jobs.add_many(100, "e")
    await jobs.add_many(3, "e", "b")
    moved = rng.sample(ids, rng.choice([30, 95]))
    await move_jobs(jobs.connection, *moved[:20])
    between = await jobs.add("e")
    await move_jobs(jobs.connection, *moved[20:])
    assert await deliver(store) == [*sorted({*ids} - {*moved}), *moved[:20], between, *moved[20:]]
    assert await jobs.value("SELECT count(*) FROM outbox.lane_start") == 0


async def test_lane_stays_in_order_after_a_restore_without_the_table_of_moved_jobs(store, jobs):
    second, first = await jobs.add_many(MANY, "e"), await jobs.add_many(MANY, "e")
    await move_jobs(jobs.connection, *first, *second)
    await jobs.connection.execute("DELETE FROM outbox.changed_position")
    assert await deliver(store) == [*first, *second]


async def test_redriven_job_precedes_many_moved_jobs(store, jobs, connections):
    *moved, first = await jobs.add_many(MANY + 1, "e")
    await move_jobs(jobs.connection, *moved)
    [job] = await claim(store)
    [holder] = (await store.settle([dead(job, blocks=False, chain=True)])).started
    await store.settle([retry(holder, 0)])
    await redrive(connections, first)
    assert await deliver(store) == [first, *moved]


async def test_late_commit_precedes_the_moved_jobs_with_higher_ids(store, jobs):
    before = await jobs.add_many(MANY, "e")
    late = await jobs.skip_id()
    after = await jobs.add_many(MANY, "e")
    await move_jobs(jobs.connection, *before, *after)
    await store.settle([done(job) for job in await claim(store)])
    await jobs.add("e", id=late)
    order = await deliver(store)
    assert order.index(late) < order.index(after[0])
    assert [each for each in order if each != late] == [*before[1:], *after]


@pytest.mark.parametrize("shape", ["all moved", "every other job moved", "two interleaved transactions"])
async def test_finding_the_holder_does_not_pass_all_moved_jobs(jobs, shape):
    ids = await jobs.add_many(2000, "e")
    moved = {"all moved": ids, "every other job moved": ids[::2], "two interleaved transactions": ids[1::2] + ids[::2]}
    await jobs.value(
        "UPDATE outbox.job SET relay_sequence = %s + array_position(%s, id) RETURNING id", ids[-1], moved[shape]
    )
    await jobs.connection.execute(
        "UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now()"
        " WHERE id IN (SELECT id FROM outbox.job j ORDER BY outbox.position_of(j) LIMIT 500)"
    )
    await jobs.connection.execute("VACUUM outbox.job")
    await jobs.change(await jobs.value(HOLDER), "status = 'done', holds_lane = false, finished_at = now()")
    async with jobs.connection.transaction():
        before = await jobs.value(ROWS_READ)
        holder = await jobs.value(HOLDER)
        assert await jobs.value(ROWS_READ) - before < 100
    assert holder == await jobs.value("SELECT id FROM outbox.job j WHERE holds_lane ORDER BY outbox.position_of(j)")


async def test_deleted_job_leaves_no_position_behind(jobs):
    await move_jobs(jobs.connection, await jobs.add("e"))
    assert await jobs.value("SELECT count(*) FROM outbox.changed_position") == 1
    await jobs.connection.execute("DELETE FROM outbox.job")
    assert await jobs.value("SELECT count(*) FROM outbox.changed_position") == 0
