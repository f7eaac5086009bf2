"""Jobs that enter a lane late follow their positions, also if a batch ends between a moved job and its predecessor."""

import json
import random

import pytest

from relay.engine.lanes.overtaking import OrderGuard
from relay.maintenance.routing import Router
from relay.model.destination import Destination
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.route import Routed, route
from relay.operator.jobs.selection import Selection
from relay.operator.replay.backfill import Backfiller
from tests.support.engine.jobs import claim, done
from tests.support.engine.lane import deliver, redrive
from tests.support.moves import move_jobs
from tests.support.queries import column, rows
from tests.support.schema.rows import subscribe

SKIPPED = "status = 'dead', holds_lane = false, finished_at = now()"
DONE = "status = 'done', holds_lane = false, finished_at = now()"
LANE = "SELECT payload FROM outbox.job j WHERE destination = %s AND holds_lane ORDER BY outbox.position_of(j)"
FAIL_ROUTING = "INSERT INTO outbox.routing_failure (job_id, entity_key) SELECT id, entity_key FROM outbox.job"


@pytest.fixture(autouse=True)
def _tiny_batches(monkeypatch):
    monkeypatch.setattr("relay.operator.bulk.batches.SCAN_SIZE", 2)
    monkeypatch.setattr("relay.operator.bulk.batches.FULL_SCAN_SIZE", 2)
    monkeypatch.setattr("relay.operator.bulk.route._BATCH_SIZE", 2)
    monkeypatch.setattr("relay.maintenance.routing._BATCH_SIZE", 2)


@pytest.fixture
async def connections(open_database):
    return await open_database("operator")


async def add_shuffled(jobs, destination="a", count=9):
    """Adds jobs whose payloads count up by position, but not by id. Returns their ids by position."""
    rng, ids = random.Random(1), []
    for number in range(count):
        ids.append(await jobs.add("e", destination))
        if number % 3 == 2:
            moved = rng.sample(ids[:-1], 2)
            await move_jobs(jobs.connection, *moved)
            ids = [each for each in ids if each not in moved] + moved
    for number, job_id in enumerate(ids):
        await jobs.change(job_id, f"payload = '{number}'")
    return ids


async def test_slow_redrive_reaches_the_receiver_in_order(installation, receiver, jobs):
    installation.configure({"a": {"url": receiver.url("/a"), "on_dead": "skip"}})
    await installation.start()
    async with jobs.connection.transaction():
        for job_id in await add_shuffled(jobs, count=3):
            await jobs.change(job_id, SKIPPED)
    await installation.succeed("dead", "redrive", "--all", "--yes", "--rate", "5")
    await receiver.wait_for(3)
    assert [json.loads(each.body) for each in receiver.arrivals] == [0, 1, 2]


@pytest.mark.parametrize("reason", [None, "expired"])
async def test_limited_redrives_take_the_oldest_jobs(store, jobs, connections, reason):
    ids = await add_shuffled(jobs)
    for job_id in ids:
        await jobs.change(job_id, SKIPPED)
        if reason:
            await jobs.change(job_id, "status = 'discarded', discard_reason = 'expired'")
    for job_id in ids:
        operation, selection = DeadLetters(connections, actor="ada"), Selection(discard_reason=reason, limit=1)
        operation.restrict_to_next_count()
        await operation.redrive(selection, dry_run=True)
        await operation.redrive(selection)
        assert await deliver(store) == [job_id]


async def test_limited_cancel_takes_the_oldest_jobs(store, jobs, connections):
    ids = await add_shuffled(jobs)
    await WaitingJobs(connections, actor="ada").cancel(Selection(destination="a", limit=4))
    assert await deliver(store) == ids[4:]


@pytest.mark.parametrize(("is_dead_job_moved", "changed"), [(True, 1), (False, 0)])
async def test_redrive_is_refused_only_if_a_job_with_a_higher_position_was_sent(
    jobs, connections, is_dead_job_moved, changed
):
    moved, other = await jobs.add_many(2, "e")
    await move_jobs(jobs.connection, moved)
    dead, sent = (moved, other) if is_dead_job_moved else (other, moved)
    await jobs.change(dead, SKIPPED)
    await jobs.change(sent, DONE)
    assert (await redrive(connections, dead)).changed == changed


async def test_redriven_job_is_withdrawn_if_a_moved_job_starts_meanwhile(store, jobs, connections, monkeypatch):
    moved, dead = await jobs.add_many(2, "e")
    await move_jobs(jobs.connection, moved)
    await jobs.change(dead, SKIPPED)
    hold = OrderGuard.hold

    async def race(*arguments):
        await hold(*arguments)
        await store.settle([done(job) for job in await claim(store)])

    monkeypatch.setattr(OrderGuard, "hold", race)
    await redrive(connections, dead)
    assert await jobs.statuses(moved, dead) == ["done", "dead"]


@pytest.mark.parametrize("is_race", [False, True], ids=["waits already", "enters the lane meanwhile"])
async def test_routed_copy_does_not_follow_a_newer_job_with_a_lower_id(jobs, connections, monkeypatch, is_race):
    newer = await jobs.add("e", "b", payload="2")
    await jobs.add("e", None, payload="1")
    await move_jobs(jobs.connection, newer)
    for name in "ab":
        await subscribe(jobs.connection, name, "*")
    hold = OrderGuard.hold

    async def race(*arguments):
        await hold(*arguments)
        await jobs.change(newer, "status = 'pending', holds_lane = true, finished_at = NULL")

    if is_race:
        await jobs.change(newer, SKIPPED)
        monkeypatch.setattr(OrderGuard, "hold", race)
    await route(connections, Routed(dry_run=False), actor="ada")
    assert await column(jobs.connection, LANE, "b") == [2]


@pytest.mark.parametrize("is_automatic", [False, True], ids=["command", "automatic"])
async def test_every_subscriber_gets_routed_jobs_in_order(jobs, connections, is_automatic):
    await add_shuffled(jobs, None)
    for name in "ab":
        await subscribe(jobs.connection, name, "*")
    if is_automatic:
        await jobs.connection.execute(FAIL_ROUTING)
        while await Router(connections, actor="one").step() == 0:
            pass
    else:
        report, after = Routed(dry_run=False), 0
        while after is not None:
            after = await route(connections, report, actor="ada", after=after, max_batches=1)
        assert report.routed == 9
    assert [await column(jobs.connection, LANE, name) for name in "ab"] == [[*range(9)]] * 2


async def test_first_sync_queues_unrouted_jobs_in_order(jobs, connections):
    ids, after = await add_shuffled(jobs, None), 0
    while after is not None:
        [(after,)] = await connections.fetch("route_later", {"after": after, "batch_size": 2})
        queued = await column(jobs.connection, "SELECT job_id FROM outbox.routing_failure")
        assert {*queued} == {*ids[: len(queued)]}
    assert len(queued) == len(ids)


async def test_retired_destination_hands_over_its_jobs_in_order(jobs, connections):
    await add_shuffled(jobs)
    await jobs.connection.execute("INSERT INTO outbox.destination (name, retired_at) VALUES ('a', now())")
    for count in range(1, 10):
        await connections.fetch("move_retired_jobs", {"source": "a", "target": "b", "actor": "ada", "batch_size": 1})
        assert await column(jobs.connection, LANE, "b") == [*range(count)]


async def test_merge_forgets_the_cached_start_of_its_lanes(jobs, connections):
    for name in "ab":
        await subscribe(jobs.connection, name, "*")
    await jobs.connection.execute("INSERT INTO outbox.lane_start VALUES ('a', 1, 1), ('b', 1, 1)")
    await Backfiller(connections, actor="ada", report=lambda _: None).run(
        Destination("b", "", topics=("*",)), Selection(destination="a"), generation=0, why=None
    )
    assert await rows(jobs.connection, "SELECT destination FROM outbox.lane_start") == [("a",)]
