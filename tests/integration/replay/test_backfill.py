"""A backfill copies each event to a new destination exactly once and in order, while producers keep inserting."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from psycopg import IsolationLevel

from relay.database.connection.pool import Database
from relay.errors import RelayError
from relay.maintenance.deletion import prune_jobs
from relay.model.destination import Destination
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.route import Routed, route
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs as SingleJobs
from relay.operator.progress import LastProgress
from relay.operator.replay.backfill import Backfiller
from relay.operator.replay.replays import Plan, Replays
from tests.integration.replay.producers import CONTENT, ENQUEUE, Begin, SimulatedCrashError, enqueue_swapped
from tests.support.engine.jobs import Jobs, claim, dead, done
from tests.support.engine.store import Store
from tests.support.queries import Connection
from tests.support.retention import prune_dead


class Backfilling:
    """Runs backfills from destination `m` to the destination `name`."""

    def __init__(self, database: Database, name: str) -> None:
        self.database = database
        self.name = name
        # The backfill's progress messages. Each message lists the open transactions that the backfill is waiting for.
        self._lines: asyncio.Queue[str] = asyncio.Queue()

    async def run(self, **selection: Any) -> int:
        """Runs the backfill to completion and returns the number of copied jobs."""
        backfiller = Backfiller(self.database, actor="ada", report=self._lines.put_nowait)
        selected = Selection(**{"destination": "m", **selection})
        return (
            await backfiller.run(Destination(self.name, "", topics=("t",)), selected, generation=1, why=None)
        ).copied

    async def waits_for(self, *producers: Connection) -> None:
        """Waits for the next progress message, and asserts that the backfill is waiting for these transactions."""
        line = await self._lines.get()
        assert all(f"pid {each.info.backend_pid}, " in line for each in producers)


# The first subscriber by name gets the job id that was drawn before the subscribers were looked up. The other
# subscribers get later ids, so test both orders.
@pytest.fixture(params=["a", "z"])
async def backfilling(
    request: pytest.FixtureRequest,
    open_database: Callable[..., Awaitable[Database]],
    connection: Connection,
    monkeypatch: pytest.MonkeyPatch,
) -> Backfilling:
    """A backfill from the registered destination `m` to a new destination whose name sorts before or after `m`."""
    monkeypatch.setattr("relay.operator.replay.backfill_steps._REPORT_WAIT_AFTER_S", -1)
    monkeypatch.setattr("relay.operator.replay.backfill._BATCH_SIZE", 2)
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('m', '{t}')")
    return Backfilling(await open_database("backfilling"), request.param)


async def test_backfill_copies_each_event_once_and_in_order_despite_concurrent_transactions(
    jobs: Jobs, store: Store, backfilling: Backfilling, begin: Begin
) -> None:
    async def insert(entity_key: str, event: str) -> None:
        await jobs.connection.execute(ENQUEUE, [entity_key, event])

    await enqueue_swapped(jobs.connection, "e", "past 0", "past 1", "past 2")
    [first] = await claim(store, "m")
    await store.settle([done(first)])
    [second] = await claim(store, "m")
    await store.settle([dead(second, blocks=True)])

    before_ids = await begin()
    task = asyncio.create_task(backfilling.run())
    await backfilling.waits_for(before_ids)
    # The snapshots of these two transactions do not include the new destination, although they end after it is
    # registered.
    blind, rolled_back = await begin(IsolationLevel.SERIALIZABLE), await begin(IsolationLevel.REPEATABLE_READ)
    await before_ids.execute(ENQUEUE, ["e", "before the ids"])
    await before_ids.commit()
    await backfilling.waits_for(blind, rolled_back)
    late = await begin()
    await insert("e", "routed")
    await blind.execute(ENQUEUE, ["e", "not routed, after one that was"])
    await blind.commit()
    await insert("e", "routed after that")
    await late.execute(ENQUEUE, ["f", "inserted before the cut, committed after it"])
    await rolled_back.execute(ENQUEUE, ["e", "rolled back"])
    await rolled_back.rollback()
    await backfilling.waits_for(late)
    await insert("e", "after the cut")
    await late.commit()
    assert await task == 6
    await insert("e", "after the end")

    content = await jobs.value(CONTENT, backfilling.name)
    assert content == await jobs.value(CONTENT, "m")
    assert [len(events) for events in content.values()] == [9, 1]
    assert len(await claim(store, backfilling.name)) == 2


@asynccontextmanager
async def after_registration(backfilling: Backfilling, begin: Begin) -> AsyncIterator[Connection]:
    """Runs a backfill that waits before its cutoff during the block. Yields a producer with an older snapshot."""
    before = await begin()
    task = asyncio.create_task(backfilling.run())
    await backfilling.waits_for(before)
    blind = await begin(IsolationLevel.SERIALIZABLE)
    await before.commit()
    await backfilling.waits_for(blind)
    yield blind
    await blind.commit()
    await task


async def test_job_inserted_during_a_backfill_keeps_its_id(jobs: Jobs, backfilling: Backfilling, begin: Begin) -> None:
    await jobs.connection.execute(ENQUEUE, ["e", "past"])
    async with after_registration(backfilling, begin) as blind:
        await blind.execute("INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('t', 'e', '0')")
        ids = [await jobs.value("SELECT outbox.enqueue_ordered('t', %s, '1')", key) for key in ("e", "f", None)]
    assert await jobs.value("SELECT array_agg(id ORDER BY id) FROM outbox.job WHERE id = ANY (%s)", ids) == ids
    assert await jobs.value("SELECT count(*) FROM outbox.job WHERE destination = %s", backfilling.name) == 5


async def test_topic_of_only_the_new_destination_precedes_the_copy_of_a_newer_job(
    jobs: Jobs, backfilling: Backfilling, begin: Begin
) -> None:
    name = backfilling.name
    async with after_registration(backfilling, begin) as blind:
        await jobs.connection.execute("UPDATE outbox.destination SET topics = '{t,u}' WHERE name = %s", [name])
        await jobs.connection.execute("SELECT outbox.enqueue_ordered('u', 'e', '1')")
        await jobs.connection.execute("SELECT outbox.enqueue_ordered('t', 'e', '2')")
        await blind.execute("SELECT outbox.enqueue_ordered('t', 'e', '3')")
    assert await jobs.value(CONTENT, name) == {"e": ["1", "2", "3"]}


async def test_backfill_copies_an_event_whose_idempotency_key_is_repeated_after_the_registration(
    jobs: Jobs, backfilling: Backfilling, begin: Begin
) -> None:
    insert = "INSERT INTO outbox.job (topic, entity_key, idempotency_key, payload) VALUES ('t', 'e', 'k', to_json(%s))"
    before = await begin()
    task = asyncio.create_task(backfilling.run())
    await backfilling.waits_for(before)
    producer = await begin()
    await producer.execute(insert, [1])
    await before.commit()
    await backfilling.waits_for(producer)
    await producer.execute(insert, [2])
    await producer.commit()
    await task
    assert await jobs.value(CONTENT, backfilling.name) == {"e": ["1", "2"]}


async def test_backfill_keeps_events_with_equal_idempotency_keys_across_batch_boundaries(
    jobs: Jobs, backfilling: Backfilling, begin: Begin, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.operator.replay.backfill._BATCH_SIZE", 1)
    insert = "INSERT INTO outbox.job (topic, entity_key, idempotency_key, payload) VALUES ('t', 'e', 'k', to_json(%s))"
    before = await begin()
    task = asyncio.create_task(backfilling.run(topic="other"))
    await backfilling.waits_for(before)
    blind = await begin(IsolationLevel.SERIALIZABLE)
    await before.commit()
    await backfilling.waits_for(blind)
    producer = await begin()
    for event in (1, 2):
        await producer.execute(insert, [event])
    await blind.commit()
    await backfilling.waits_for(producer)
    await producer.execute(insert, [3])
    await producer.commit()
    assert await task == 0
    assert await jobs.value(CONTENT, backfilling.name) == {"e": ["1", "2", "3"]}


async def test_job_discarded_at_the_source_during_a_backfill_keeps_its_position(
    jobs: Jobs, backfilling: Backfilling, begin: Begin
) -> None:
    before = await begin()
    task = asyncio.create_task(backfilling.run())
    await backfilling.waits_for(before)
    blind = await begin(IsolationLevel.SERIALIZABLE)
    await before.commit()
    await backfilling.waits_for(blind)
    for event in ("1", "2", "3"):
        await jobs.connection.execute(ENQUEUE, ["e", event])
    await jobs.connection.execute(
        "UPDATE outbox.job SET status = 'discarded', holds_lane = false, finished_at = now()"
        " WHERE destination = 'm' AND payload::text = '\"2\"'"
    )
    await blind.commit()
    assert await task == 0
    assert await jobs.value(CONTENT, backfilling.name) == {"e": ['"1"', '"2"', '"3"']}


async def test_timer_that_fires_during_a_backfill_is_not_duplicated(
    jobs: Jobs, backfilling: Backfilling, begin: Begin
) -> None:
    await jobs.connection.execute("SELECT outbox.schedule('t', 'a', now(), '1', entity_key => 'e')")
    before = await begin()
    task = asyncio.create_task(backfilling.run())
    await backfilling.waits_for(before)
    blind = await begin(IsolationLevel.SERIALIZABLE)
    await before.commit()
    await backfilling.waits_for(blind)
    await jobs.connection.execute("SELECT outbox.fire_due_timers()")
    await blind.commit()
    assert await task == 0
    assert await jobs.value(CONTENT, backfilling.name) == {"e": ["1"]}


async def test_backfill_that_crashes_after_every_step_resumes_and_completes(
    jobs: Jobs, backfilling: Backfilling, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.operator.replay.backfill._BATCH_SIZE", 3)
    transact, steps = backfilling.database.transact, list[str]()

    async def die(*statements: Any, **options: Any) -> Any:
        found = await transact(*statements, **options)
        if (step := statements[-1][0]).startswith("backfill_") and found != [[(0, 0)]]:
            steps.append(step)
            raise SimulatedCrashError
        return found

    monkeypatch.setattr(backfilling.database, "transact", die)
    ended = False
    while not ended:
        for key in ("e", "f"):
            await jobs.connection.execute(ENQUEUE, [key, f"{len(steps)}"])
        with suppress(SimulatedCrashError):
            await backfilling.run()
            ended = True
    assert steps[:3] == ["backfill_start", "backfill_register", "backfill_cutoff"]
    assert steps[3:] == ["backfill_copy"] * 3
    assert await jobs.value(CONTENT, backfilling.name) == await jobs.value(CONTENT, "m")
    assert await jobs.value("SELECT paused_at IS NULL FROM outbox.destination WHERE name = %s", backfilling.name)


async def test_backfill_copies_only_selected_jobs_that_were_not_discarded(
    jobs: Jobs, store: Store, backfilling: Backfilling
) -> None:
    old, scheduled, discarded, other = await jobs.add_many(4, destination=None)
    await jobs.change(old, "created_at = now() - interval '3 d'")
    await jobs.change(scheduled, "run_at = now() + interval '1 d', scheduled_at = now() + interval '1 d'")
    await jobs.change(discarded, "status = 'discarded', holds_lane = false, finished_at = now()")
    await jobs.change(other, "topic = 'u'")
    assert await backfilling.run(since=timedelta(days=1)) == 1
    same = "SELECT count(DISTINCT (run_at, scheduled_at, idempotency_key)) = 1 FROM outbox.job WHERE run_at > now()"
    assert await jobs.value(same)
    assert await claim(store, backfilling.name) == []


async def test_jobs_delivered_during_a_backfill_are_retained_until_it_ends(
    jobs: Jobs, backfilling: Backfilling, begin: Begin
) -> None:
    await jobs.connection.execute(ENQUEUE, ["e", "past"])
    store = Store(backfilling.database, locked_by="r", lease_s=60, keep_done=False)
    producer = await begin()
    task = asyncio.create_task(backfilling.run())
    await backfilling.waits_for(producer)
    await store.settle([done(job) for job in await claim(store, "m")])
    assert (await prune_jobs(store.database, 0, limit=10)).rows == 0
    await producer.commit()
    assert await task == 1
    assert await jobs.value(CONTENT, backfilling.name) == {"e": ['"past"']}
    assert (await prune_jobs(store.database, 0, limit=10)).rows == 1


async def test_aborted_backfill_removes_its_jobs_and_can_be_started_again(
    jobs: Jobs, backfilling: Backfilling, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.operator.replay.backfill._BATCH_SIZE", 2)
    monkeypatch.setattr("relay.operator.replay.backfill._UNDO_BATCH_SIZE", 2)
    name, database = backfilling.name, backfilling.database
    [older] = await jobs.add_many(1, destination=name)
    for number in range(2):
        await jobs.connection.execute(ENQUEUE, ["e", f"past {number}"])
    progress = LastProgress()
    aborting = Backfiller(database, actor="ada", report=lambda _: None, progress=progress)
    transact = database.transact

    async def die(*statements: Any, **options: Any) -> Any:
        found = await transact(*statements, **options)
        if statements[-1][0] in ("backfill_copy", "backfill_undo"):
            raise SimulatedCrashError
        return found

    with monkeypatch.context() as patched:
        patched.setattr(database, "transact", die)
        with suppress(SimulatedCrashError):
            await backfilling.run()
        for number in range(2):
            await jobs.connection.execute(ENQUEUE, ["e", f"routed {number}"])
        with suppress(SimulatedCrashError):
            await aborting.abort(name, why="too much")
    with pytest.raises(RelayError, match="is being aborted"):
        await backfilling.run()
    assert await aborting.abort(name, why="too much") == 1
    assert (progress.what, progress.done) == ("jobs removed", 1)
    with pytest.raises(RelayError, match="no backfill"):
        await aborting.abort(name, why=None)
    left = "SELECT array_agg(id) FROM outbox.job WHERE destination = %s AND status = 'pending'"
    assert await jobs.value(left, name) == [older]
    assert await jobs.value("SELECT array_agg(name) FROM outbox.destination") == ["m"]
    assert await backfilling.run() == 4


async def test_abort_stops_a_running_backfill(jobs: Jobs, backfilling: Backfilling, begin: Begin) -> None:
    await jobs.connection.execute(ENQUEUE, ["e", "past"])
    producer = await begin()
    task = asyncio.create_task(backfilling.run())
    await backfilling.waits_for(producer)
    waits = asyncio.Event()
    aborting = Backfiller(backfilling.database, actor="ada", report=lambda _: waits.set())
    abort = asyncio.create_task(aborting.abort(backfilling.name, why=None))
    await waits.wait()
    await producer.commit()
    with pytest.raises(RelayError, match="was aborted"):
        await task
    assert await abort == 0
    assert await jobs.value("SELECT array_agg(name) FROM outbox.destination") == ["m"]


async def test_conflicting_operations_are_rejected_during_a_backfill(
    jobs: Jobs, store: Store, backfilling: Backfilling, begin: Begin
) -> None:
    name, database = backfilling.name, backfilling.database
    registry = Destinations(database)

    async def refusal(attempt: Awaitable[object]) -> str:
        with pytest.raises(RelayError) as refused:
            await attempt
        return str(refused.value)

    assert "there is no destination x" in await refusal(backfilling.run(destination="x"))
    assert f"there is no destination {name}" in await refusal(backfilling.run(destination=name))
    await jobs.connection.execute(ENQUEUE, ["e", "1"])
    producer = await begin()
    task = asyncio.create_task(backfilling.run())
    await backfilling.waits_for(producer)
    new = Destination(name, "", topics=("other",))
    assert (await registry.sync([new], generation=1, retire=[])).registered == []
    assert "is being backfilled" in await refusal(registry.resume(name))
    await jobs.connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('u', '1')")
    await jobs.connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('u', '{u}')")
    assert "during the backfill of" in await refusal(route(database, Routed(dry_run=False), actor="ada"))
    at = datetime.now(UTC)
    routed = await jobs.add(destination=name)
    assert "would copy job" in await refusal(SingleJobs(database, actor="ada").cancel(routed, None))
    cancelled = await WaitingJobs(database, actor="ada").cancel(Selection(destination=name))
    assert (cancelled.refused, cancelled.changed) == (1, 0)
    planned = Replays(database).start(
        Plan("m", jobs=1, first_at=at, last_at=at), Selection(destination="m"), rate_per_s=1, why=None
    )
    assert "or a backfill of m is in progress" in await refusal(planned)
    [dead_letter] = await jobs.add_many(1, destination="u")
    await jobs.change(dead_letter, "status = 'dead', holds_lane = false, finished_at = now() - interval '1 d'")
    assert await prune_dead(store.database, 1, limit=10) == {}
    # Pausing registers the destination, without any topics.
    assert (await registry.pause(name, "too early", for_s=0)).changed
    assert "is itself being backfilled" in await refusal(Backfilling(database, "x").run(destination=name))
    assert "while a backfill copies" in await refusal(Replays(database).plan(Selection(destination="m")))
    await producer.commit()
    assert await task == 1
    topics = await jobs.value("SELECT topics FROM outbox.destination WHERE name = %s AND paused_at IS NULL", name)
    assert topics == ["t"]
    assert f"{name} was backfilled from m" in await refusal(backfilling.run())
    assert (await registry.sync([new], generation=1, retire=[])).registered == [name]
