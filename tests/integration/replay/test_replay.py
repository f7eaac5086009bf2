"""A replay resends delivered jobs in per-entity order. Stopping a replay restores the jobs that it has not sent."""

import random
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any

import psycopg
import pytest

from relay.database.connection.pool import Database
from relay.engine.resend import store as resends
from relay.errors import RelayError
from relay.maintenance.deletion import prune_jobs
from relay.model.delivery import Job, Settlement
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.erasure import Erasure
from relay.operator.jobs.search.listing import list_jobs
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs as JobViewer
from relay.operator.replay.replays import Replay, Replays
from relay.replay.replayer import Replayer
from relay.text.times import format_time
from tests.support.engine.jobs import Jobs, claim, claim_ids, dead, done, reclaim, retry, webhook
from tests.support.engine.store import Store
from tests.support.moves import move_jobs
from tests.support.queries import Connection, column, rows


class Replaying:
    """Starts and advances replays of the destination `a`."""

    def __init__(self, database: Database) -> None:
        self.database = database
        self.replays = Replays(database, actor="ada", configured=["a"])
        self.replayer = Replayer(database)

    async def start(
        self, *, rate_per_s: float = 1e6, with_later: bool = False, force: bool = False, **filters: Any
    ) -> Replay:
        """Starts a replay and makes its jobs due."""
        selection = Selection(destination="a", **filters)
        plan = await self.replays.plan(selection, force=force)
        replay = await self.replays.start(
            plan, selection, rate_per_s=rate_per_s, why="lost", with_later=with_later, force=force
        )
        for _ in range(2):
            await self.replayer.step()
        return replay


@pytest.fixture
async def replaying(open_database: Callable[..., Awaitable[Database]]) -> Replaying:
    """Runs replays on a separate connection pool, as another replica would."""
    return Replaying(await open_database("replaying"))


async def deliver(store: Store) -> list[Job]:
    """Delivers jobs until none is due, and returns them in delivery order."""
    delivered: list[Job] = []
    while claimed := await claim(store):
        delivered += claimed
        await store.settle([done(job) for job in claimed])
    return delivered


@pytest.mark.parametrize("width", [2, 100], ids=["more than a step", "in one step"])
async def test_replay_of_one_entity_selects_only_the_matching_jobs(
    store: Store, jobs: Jobs, replaying: Replaying, connection: Connection, monkeypatch: pytest.MonkeyPatch, width: int
) -> None:
    monkeypatch.setattr("relay.operator.replay.replays._BATCH_SIZE", width)
    monkeypatch.setattr("relay.replay.replayer._SCAN_BATCH_SIZE", width)
    await jobs.add_many(3, "other")
    await jobs.add_many(5, "e")
    old, *own = [job.id for job in await deliver(store) if job.entity_key == "e"]
    await connection.execute("UPDATE outbox.job SET finished_at = now() - interval '2 h' WHERE id = %s", [old])

    await replaying.start(entity_key="e", since=timedelta(hours=1))
    for _ in range(6):
        await replaying.replayer.step()

    assert await column(connection, "SELECT id FROM outbox.job WHERE status <> 'done' ORDER BY id") == own


async def test_replay_planning_reports_progress_after_each_batch(
    store: Store, jobs: Jobs, replaying: Replaying, connection: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.operator.replay.replays._BATCH_SIZE", 2)
    await jobs.add_many(5, "e")
    await deliver(store)
    await connection.execute("ANALYZE outbox.job")
    progress: list[tuple[int, int | None]] = []
    await replaying.replays.plan(Selection(destination="a"), lambda _, done, total: progress.append((done, total)))
    assert progress == [(2, 5), (4, 5), (5, 5)]


async def test_replay_resends_the_same_jobs_in_order_and_marks_them_as_redrives(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    first = [await jobs.add(key) for key in ("e", "f", "e", None)]
    before = await deliver(store)
    waiting = await jobs.add("e")
    replay = await replaying.start()
    again = await deliver(store)
    assert sorted(job.id for job in again) == [*first, waiting]
    assert [job.id for job in again if job.entity_key == "e"] == [first[0], first[2], waiting]
    sent = {job.id: (job.idempotency_key, job.body, job.redrive, job.attempts) for job in again if job.id != waiting}
    assert sent == {job.id: (job.idempotency_key, job.body, True, 1) for job in before}
    await replaying.replayer.step()
    ended = await replaying.replays.show(replay.id)
    assert (ended.state, ended.jobs, ended.delivered, ended.dead) == ("done", 4, 4, 0)


async def test_replay_counts_a_job_that_was_in_flight_when_its_entity_began(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    old = await jobs.add("e")
    await deliver(store)
    new = await jobs.add("e")
    [running] = await claim(store)
    replay = await replaying.start()
    await store.settle([done(running)])
    assert [job.id for job in await deliver(store)] == [old, new]
    await replaying.replayer.step()
    ended = await replaying.replays.show(replay.id)
    assert (ended.state, ended.jobs, ended.delivered) == ("done", 2, 2)


@pytest.mark.parametrize("named", ["topic", "until", "limit"])
async def test_later_jobs_outside_the_selection_need_a_choice(
    store: Store, jobs: Jobs, replaying: Replaying, named: str
) -> None:
    paid, refunded = await jobs.add("e", topic="paid"), await jobs.add("e", topic="refunded")
    await deliver(store)
    selection = {named: {"topic": "paid", "until": (await jobs.row(paid))["finished_at"], "limit": 1}[named]}
    with pytest.raises(RelayError, match=r"nothing was sent: .* 1 later job .*--with-later.*--force"):
        await replaying.start(**selection)
    replay = await replaying.start(with_later=True, **selection)
    assert (await replaying.replays.show(replay.id)).jobs == 2
    assert [job.id for job in await deliver(store)] == [paid, refunded]


async def test_forced_replay_sends_exactly_the_selection(store: Store, jobs: Jobs, replaying: Replaying) -> None:
    paid, _ = await jobs.add("e", topic="paid"), await jobs.add("e", topic="refunded")
    await deliver(store)
    await replaying.start(topic="paid", force=True)
    assert [job.id for job in await deliver(store)] == [paid]


async def test_replay_skips_and_counts_a_job_whose_later_job_was_erased(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    _, erased, other = await jobs.add("e"), await jobs.add("e"), await jobs.add("f")
    await deliver(store)
    await Erasure(store.database, actor="ada").erase(Selection(ids=(erased,)), discard=False, why=None)
    plan = await replaying.replays.plan(Selection(destination="a"))
    assert (plan.jobs, plan.skipped, plan.later_jobs) == (1, 1, 0)
    replay = await replaying.start()
    assert [job.id for job in await deliver(store)] == [other]
    await replaying.replayer.step()
    ended = await replaying.replays.show(replay.id)
    assert (ended.state, ended.delivered, ended.skipped) == ("done", 1, 1)


async def test_stop_finishes_only_the_entities_that_have_begun(store: Store, jobs: Jobs, replaying: Replaying) -> None:
    begun = await jobs.add_many(3, "e")
    await jobs.add_many(2, "f")
    await deliver(store)
    replay = await replaying.start()
    await store.settle(
        [
            done(job) if job.id == begun[0] else Settlement(job, "pending", counts_as_attempt=False)
            for job in await claim(store)
        ]
    )
    assert (await replaying.replays.stop(replay.id, why=None)).finishing == 2
    await replaying.replayer.step()
    assert [job.id for job in await deliver(store)] == begun[1:]
    await replaying.replayer.step()
    assert (await replaying.replays.show(replay.id)).state == "stopped"


async def test_forced_stop_restores_the_jobs_that_were_not_redelivered(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    delivered = [*await jobs.add_many(3, "e"), await jobs.add(priority=0)]
    await deliver(store)
    await jobs.connection.execute("UPDATE outbox.job SET locked_by = '204'")
    next_ = await jobs.add("e")
    before = [await jobs.row(job_id) for job_id in delivered]
    replay = await replaying.start()
    sent = {job.id: job for job in await claim(store)}
    assert sent.keys() == {delivered[0], delivered[3]}
    await replaying.replays.stop(replay.id, why="enough", force=True)
    await replaying.replayer.step()
    assert [await jobs.row(job_id) for job_id in delivered[1:3]] == before[1:3]
    await store.settle([done(sent[delivered[0]]), retry(sent[delivered[3]])])
    assert [job.id for job in await deliver(store)] == [next_]
    for _ in range(2):
        await replaying.replayer.step()
    assert await jobs.row(delivered[3]) == {**before[3], "claims": 2}
    ended = await replaying.replays.show(replay.id)
    assert (ended.state, ended.jobs, ended.delivered) == ("stopped", 4, 1)
    kept = await jobs.connection.execute("SELECT job_id, delivered_at, status FROM outbox.delivery")
    assert await kept.fetchall() == [(delivered[0], before[0]["finished_at"], 204)]
    assert await jobs.stranded() == []


async def test_stop_restores_the_delivery_of_a_job_that_died_in_an_earlier_resend(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    _, later = await jobs.add_many(2, "e")
    await deliver(store)
    await jobs.change(later, "locked_by = '204'")
    before = await jobs.row(later)
    await DeadLetters(replaying.database, actor="ada").redrive(Selection(ids=(later,)))
    await store.settle([retry(job) for job in await claim(store)])
    await jobs.change(later, "run_at = now()")
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    replay = await replaying.start(with_later=True)
    assert await jobs.statuses() == ["pending", "pending"]
    await replaying.replays.stop(replay.id, why=None, force=True)
    await replaying.replayer.step()
    assert await jobs.row(later) == {**before, "claims": 3, "redrive": True, "revived": True}


async def test_retention_deletes_the_deliveries_of_a_job_that_a_stopped_replay_requeued_twice(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    job_id = await jobs.add()
    await deliver(store)
    replay = await replaying.start()
    await deliver(store)
    async with replaying.database.transaction() as transaction:
        plans = await resends.plan(transaction, [job_id])
        await resends.start(transaction, plans, actor="", why=None, pacing=resends.Pacing(replay.id))
    await replaying.replays.stop(replay.id, why=None)
    for _ in range(2):
        await replaying.replayer.step()
    assert (await prune_jobs(store.database, 0.0, limit=10)).rows == 1
    assert await jobs.value("SELECT count(*) FROM outbox.delivery") == 0


async def test_stop_restores_a_job_that_was_redriven_before_the_replay(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    job_id = await jobs.add()
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    await DeadLetters(replaying.database, actor="ada").redrive(Selection(ids=(job_id,)))
    await deliver(store)
    await jobs.change(job_id, "locked_by = '204'")
    before = await jobs.row(job_id)
    replay = await replaying.start()
    await replaying.replays.stop(replay.id, why=None)
    await replaying.replayer.step()
    assert await jobs.row(job_id) == before


async def test_stop_writes_an_audit_log_entry_only_for_a_job_whose_resend_has_failed(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    failed, _ = await jobs.add_many(2, "e")
    await deliver(store)
    replay = await replaying.start()
    await store.settle([retry(job) for job in await claim(store)])
    await replaying.replays.stop(replay.id, why=None, force=True)
    await replaying.replayer.step()
    entries = await rows(jobs.connection, "SELECT job_id, actor FROM outbox.operation WHERE verb = 'stop resend'")
    assert (await jobs.statuses(), entries) == (["done", "done"], [(failed, f"replay {replay.id}")])


async def test_stop_leaves_a_manual_resend_of_the_same_entity_waiting(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    await jobs.add("e")
    await deliver(store)
    replay = await replaying.start(rate_per_s=0.01)
    later = await jobs.add("e")
    await jobs.change(later, "status = 'done', holds_lane = false, finished_at = now(), claims = 1, attempts = 1")
    await DeadLetters(replaying.database, actor="ada").redrive(Selection(ids=(later,)))
    await replaying.replays.stop(replay.id, why=None)
    await replaying.replayer.step()
    assert await jobs.statuses() == ["done", "pending"]


async def test_stopping_a_replay_does_not_undo_a_manual_redrive(store: Store, jobs: Jobs, replaying: Replaying) -> None:
    """This holds both for a job that the replay has sent and for a job that it has not reached yet."""
    sent, unsent, _ = await jobs.add_many(3)
    await deliver(store)
    replay = await replaying.start(rate_per_s=0.01)
    assert [job.id for job in await deliver(store)] == [sent]
    await DeadLetters(replaying.database, actor="ada").redrive(Selection(ids=(sent, unsent)))
    await replaying.replayer.step()
    await replaying.replays.stop(replay.id, why=None)
    for _ in range(2):
        await replaying.replayer.step()
    assert await jobs.statuses() == ["pending", "pending", "done"]


async def test_replay_step_schedules_all_jobs_of_an_entity_together(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    await jobs.add_many(3, "e")
    await jobs.add("f")
    await deliver(store)
    await replaying.start(rate_per_s=0.01)
    assert await jobs.statuses() == ["pending"] * 3 + ["done"]
    due = [(await jobs.row(job_id))["scheduled_at"] for job_id in (1, 2, 3)]
    assert [(at - due[0]).total_seconds() for at in due] == [0, 100, 200]


async def test_retention_keeps_jobs_that_a_replay_may_still_send(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    for key in ("e", "f"):
        await jobs.add(key)
        await deliver(store)
    replay = await replaying.start(entity_key="f")
    assert (await prune_jobs(store.database, 0.0, limit=10)).rows == 1
    await replaying.replays.stop(replay.id, why=None)
    for _ in range(2):
        await replaying.replayer.step()
    assert (await prune_jobs(store.database, 0.0, limit=10)).rows == 1


async def test_replayed_job_made_dead_by_a_reclaim_does_not_block_its_lane(
    replica: Callable[..., Awaitable[Store]], store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    replayed = await jobs.add("e")
    await deliver(store)
    next_ = await jobs.add("e")
    await replaying.start()
    lost = await replica("lost", lease_s=0)
    assert await claim_ids(lost) == [replayed]
    [reclaimed] = await reclaim(store, webhook(max_attempts=0))
    assert reclaimed.status == "dead"
    assert await claim_ids(store) == [next_]


async def test_invalid_replay_requests_are_rejected_with_an_explanation(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    replays = replaying.replays

    async def refusal(attempt: Awaitable[object]) -> str:
        with pytest.raises(RelayError) as refused:
            await attempt
        return str(refused.value)

    assert await refusal(replays.plan(Selection(destination="b"))) == "there is no destination b; known destinations: a"
    nothing = "no delivered job of a matches; no delivered jobs are retained; see retention.done_s"
    assert await refusal(replays.plan(Selection(destination="a"))) == nothing
    await jobs.add("e")
    await deliver(store)
    assert "no delivered job of a matches" in await refusal(replays.plan(Selection(destination="a", topic="x.*")))
    plan = await replays.plan(Selection(destination="a", since=timedelta(days=9)))
    assert plan.remarks == [f"no jobs delivered before {format_time(plan.kept_since)} are retained"]
    replay = await replaying.start()
    overlap = "another replay or a backfill of a is in progress; wait for it, or see relay replay list"
    assert await refusal(replays.start(plan, Selection(destination="a"), rate_per_s=1, why=None)) == overlap
    assert await refusal(replays.stop(replay.id + 1, why=None)) == f"there is no replay {replay.id + 1}"
    await jobs.connection.execute("INSERT INTO outbox.destination (name, retired_at) VALUES ('a', now())")
    assert await refusal(replays.plan(Selection(destination="a"))) == "a is retired: no replica sends to it"


async def test_locked_job_in_one_replay_does_not_delay_another_replay(
    store: Store, jobs: Jobs, replaying: Replaying, database: str
) -> None:
    locked, free = await jobs.add(destination="a"), await jobs.add(destination="b")
    await store.settle([done(job) for name in "ab" for job in await claim(store, name)])
    replays = Replays(replaying.database, actor="ada", configured=["a", "b"])
    for selection in (Selection(destination=name) for name in "ab"):
        await replays.start(await replays.plan(selection), selection, rate_per_s=1e6, why=None)
    async with await psycopg.AsyncConnection.connect(database) as locker:
        await locker.execute("SELECT FROM outbox.job WHERE id = %s FOR UPDATE", [locked])
        while await jobs.statuses(free) == ["done"]:
            await replaying.replayer.step()
        assert await jobs.statuses(locked, free) == ["done", "pending"]


async def test_replay_counts_a_delivered_job_that_follows_a_full_batch_of_unfinished_jobs(
    store: Store, jobs: Jobs, replaying: Replaying, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.replay.replayer._CLOSE_BATCH_SIZE", 2)
    await jobs.add_many(3)
    await deliver(store)
    replay = await replaying.start()
    *_, last = await claim(store)
    await store.settle([done(last)])
    for _ in range(2):
        await replaying.replayer.step()
    assert (await replaying.replays.show(replay.id)).delivered == 1


async def test_job_list_has_the_first_delivery_of_a_replayed_job(
    store: Store, jobs: Jobs, replaying: Replaying
) -> None:
    job_id = await jobs.add("e")
    await deliver(store)
    first = (await jobs.row(job_id))["finished_at"]
    await replaying.start()
    await deliver(store)
    [listed] = (await list_jobs(store.database, JobQuery(Selection()), limit=1)).jobs
    assert listed.first_delivered_at == first != listed.finished_at


@pytest.mark.parametrize("fails", [False, True])
async def test_stopped_replay_adds_no_waits(store: Store, jobs: Jobs, replaying: Replaying, *, fails: bool) -> None:
    ids = await jobs.add_many(3, "e")
    await deliver(store)
    await jobs.connection.execute(
        "UPDATE outbox.job SET created_at = created_at - interval '1 h', run_at = run_at - interval '1 h',"
        " finished_at = finished_at - interval '1 h'"
    )
    replay = await replaying.start()
    await store.settle([(retry if fails else done)(job) for job in await claim(store)])
    await replaying.replays.stop(replay.id, why=None, force=True)
    await replaying.replayer.step()
    shown = await JobViewer(store.database, actor="ada").details(ids, attempt_limits={}, content=False)
    assert [[wait.reason for wait in each.job.story.waits] for each in shown] == [[] if fails else ["replay"], [], []]


async def test_replay_leaves_out_topics_without_a_subscription(store: Store, jobs: Jobs, replaying: Replaying) -> None:
    routed, named = await jobs.add_many(2, "e")
    await deliver(store)
    await jobs.change(routed, "routed = true")
    plan = await replaying.replays.plan(Selection(destination="a"))
    assert (plan.jobs, plan.unsubscribed) == (1, 1)
    await replaying.start()
    assert [job.id for job in await deliver(store)] == [named]


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize("batch_size", [1, 3])
async def test_replay_follows_positions_across_batches(
    store: Store, jobs: Jobs, replaying: Replaying, monkeypatch: pytest.MonkeyPatch, batch_size: int, *, force: bool
) -> None:
    monkeypatch.setattr("relay.replay.replayer._DUE_BATCH_SIZE", batch_size)
    shuffle = random.Random(batch_size)
    for key, count, moved in (("e", 7, 5), ("e", 1, 0), ("f", 2, 1), ("e", 4, 3)):
        await move_jobs(jobs.connection, *shuffle.sample(await jobs.add_many(count, key), moved))
    first = await deliver(store)
    replay, again = await replaying.start(force=force), []
    while (await replaying.replays.show(replay.id)).state != "done":
        again += await deliver(store)
        await replaying.replayer.step()
    for key in "ef":
        assert [job.id for job in again if job.entity_key == key] == [job.id for job in first if job.entity_key == key]


async def test_plan_counts_from_the_first_position_if_a_moved_job_was_delivered_earlier(
    store: Store, jobs: Jobs, replaying: Replaying, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.operator.replay.replays._BATCH_SIZE", 1)
    moved, first = await jobs.add_many(2, "e", topic="paid")
    await move_jobs(jobs.connection, moved)
    await jobs.add("e", topic="refunded")
    await deliver(store)
    await jobs.change(first, "finished_at = now()")
    plan = await replaying.replays.plan(Selection(destination="a", topic="paid"))
    assert (plan.jobs, plan.later_jobs) == (3, 1)


async def test_plan_reports_a_pause_and_a_running_replay(store: Store, jobs: Jobs, replaying: Replaying) -> None:
    await jobs.add("e")
    await deliver(store)
    running = await replaying.start()
    await deliver(store)
    await jobs.connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('a', now(), 'x')"
    )
    plan = await replaying.replays.plan(Selection(destination="a"))
    assert (plan.paused, plan.running_replay, len(plan.remarks)) == (True, running.id, 2)
    with pytest.raises(RelayError, match="in progress"):
        plan.check(with_later=True)
