"""A delivered job whose resend keeps getting 409 returns to `done`, so that its entity's new jobs are sent."""

from dataclasses import replace

import pytest

from relay.model.delivery import AttemptError, ErrorClass, Settlement
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs
from relay.operator.replay.replays import Replays
from relay.replay.replayer import Replayer
from tests.support.engine.jobs import claim, claim_ids, dead, done

TIMEOUT = None
DELIVERY = "status", "attempts", "run_at", "finished_at", "locked_by"
LET_PASS = """
WITH attempts AS (UPDATE outbox.attempt SET failed_at = failed_at - %(s)s * interval '1 s'),
redrives AS (UPDATE outbox.redrive SET redriven_at = redriven_at - %(s)s * interval '1 s')
UPDATE outbox.job SET created_at = created_at - %(s)s * interval '1 s',
                      scheduled_at = scheduled_at - %(s)s * interval '1 s'
"""


async def redrive(store, job_id):
    report = await DeadLetters(store.database, actor="ada").redrive(Selection(ids=(job_id,)), force=True)
    assert report.changed


async def fail(store, jobs, *statuses, apart_s=50, last="pending"):
    """Fails the due job once per status, `apart_s` apart. Returns the result of the last settle."""
    for number, status in enumerate(statuses, 1):
        await jobs.connection.execute(LET_PASS, {"s": apart_s})
        [job] = await claim(store)
        failure = AttemptError(ErrorClass.STATUS if status else ErrorClass.DEADLINE, f"HTTP {status}", 0.1, status)
        settled = await store.settle([Settlement(job, last if number == len(statuses) else "pending", failure=failure)])
    return settled


@pytest.fixture
async def delivered(store, jobs):
    job_id = await jobs.add("order-1")
    [job] = await claim(store)
    await store.settle([replace(done(job), http_status=204, duration_s=0.25)])
    return job_id


@pytest.fixture
async def resent(store, delivered):
    await redrive(store, delivered)
    return delivered


async def test_refused_job_gets_its_original_delivery_back(store, jobs, delivered):
    before = await jobs.row(delivered)
    await redrive(store, delivered)
    assert (await fail(store, jobs, 409, 409, 409)).refused == {delivered}
    after = await jobs.row(delivered)
    assert [after[name] for name in DELIVERY] == [before[name] for name in DELIVERY]
    assert await jobs.value("SELECT count(*) FROM outbox.delivery") == 0


@pytest.mark.usefixtures("resent")
async def test_refusal_unblocks_the_next_job(store, jobs):
    new = await jobs.add("order-1")
    assert (await fail(store, jobs, 409, 409, 409)).due == ["a"]
    assert await claim_ids(store) == [new]


@pytest.mark.usefixtures("resent")
@pytest.mark.parametrize(
    ("statuses", "apart_s", "expected"),
    [
        ((409, 409), 500, "pending"),
        ((409,) * 6, 15, "pending"),
        ((409, 409, 503, 409, 409), 100, "pending"),
        ((503, 503, 503), 100, "pending"),
        ((400, 400, 400), 100, "pending"),
        ((503, 409, 409, 409), 50, "done"),
        ((TIMEOUT, 409, 409, 409), 100, "pending"),
        ((504, 409, 409, 409), 100, "pending"),
        ((TIMEOUT, 409, 409, 409), 160, "done"),
    ],
)
async def test_refusal_needs_three_consecutive_409s_over_enough_time(store, jobs, statuses, apart_s, expected):
    await fail(store, jobs, *statuses, apart_s=apart_s)
    assert await jobs.statuses() == [expected]


@pytest.mark.usefixtures("resent")
async def test_third_409_on_the_last_attempt_is_a_refusal_and_not_a_dead_letter(store, jobs):
    await fail(store, jobs, 409, 409, 409, apart_s=1, last="dead")
    assert await jobs.statuses() == ["done"]


async def test_resent_dead_letter_is_never_refused(store, jobs):
    job_id = await jobs.add("order-1")
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    await redrive(store, job_id)
    assert not (await fail(store, jobs, 409, 409, 409, 409)).refused
    assert await jobs.statuses() == ["pending"]


async def test_409s_of_an_earlier_resend_do_not_count(store, jobs, resent, empty_log):
    await fail(store, jobs, 409, 409, 409)
    await redrive(store, resent)
    await empty_log()
    await fail(store, jobs, 409)
    assert await jobs.statuses() == ["pending"]


async def test_job_details_show_the_refusal_after_the_delivery(store, jobs, resent):
    await jobs.connection.execute("UPDATE outbox.delivery SET delivered_at = delivered_at - interval '1 h'")
    await fail(store, jobs, 409, 409, 409)
    [details] = await Jobs(store.database, actor="test").details([resent], attempt_limits={}, content=False)
    assert details.why.endswith("; a resend was refused with HTTP 409")
    assert "failures" not in [wait.reason for wait in details.job.story.waits]
    assert [request.status for request in details.job.story.requests] == [204, 409, 409, 409]


async def refuse_a_replay(store, jobs):
    replays, replayer = Replays(store.database, configured=["a"]), Replayer(store.database)
    selection = Selection(destination="a")
    started = await replays.start(await replays.plan(selection), selection, rate_per_s=1e6, why=None)
    for _ in range(2):
        await replayer.step()
    await jobs.connection.execute("UPDATE outbox.job SET run_at = now()")
    await fail(store, jobs, 409, 409, 409)
    await replayer.step()
    return await replays.show(started.id)


async def test_refused_replay_restores_the_priority_and_the_scheduled_time(store, jobs, delivered):
    before = await jobs.row(delivered)
    await refuse_a_replay(store, jobs)
    after, names = await jobs.row(delivered), (*DELIVERY, "priority", "scheduled_at", "redrive")
    assert [after[name] for name in names] == [before[name] for name in names]


@pytest.mark.usefixtures("delivered")
async def test_replay_counts_a_refused_job_separately(store, jobs):
    replay = await refuse_a_replay(store, jobs)
    assert (replay.state, replay.delivered, replay.refused_jobs, replay.dead) == ("done", 0, 1, 0)
