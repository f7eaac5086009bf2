"""Backfilling an already registered destination (a merge).

The destination gets each missing event once, either in order or marked as a redrive.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import Any

import psycopg
import pytest
from psycopg import IsolationLevel

from relay.database.connection.pool import Database
from relay.errors import RelayError
from relay.model.destination import Destination
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.selection import Selection
from relay.operator.replay.backfill import Backfiller
from relay.operator.replay.replays import Replays
from relay.replay.backfills import Backfill, list_backfills
from tests.integration.replay.producers import CONTENT, ENQUEUE, Begin, SimulatedCrashError, enqueue_swapped
from tests.support.engine.jobs import Jobs, claim, dead, done, retry
from tests.support.engine.store import Store

ROWS = "SELECT jsonb_agg(j ORDER BY id) FROM outbox.job j"
PAUSE = "SELECT paused_why FROM outbox.destination WHERE name = %s"


class Merging:
    """Runs backfills from destination `m` to a new destination, which `sync` can register first."""

    def __init__(self, database: Database, jobs: Jobs, store: Store, name: str) -> None:
        self.database, self.jobs, self.store, self.name = database, jobs, store, name
        self.new = Destination(name, "", topics=("t", "own"))
        self.registry = Destinations(database, actor="ada")
        self.said: asyncio.Queue[str] = asyncio.Queue()
        self.backfiller = Backfiller(database, actor="ada", report=self.said.put_nowait)

    async def insert(self, *events: str) -> None:
        """Inserts events with names such as `e1`, where the first letter is the entity key. Later events move."""
        for entity_key in dict.fromkeys(event[0] for event in events):
            await enqueue_swapped(self.jobs.connection, entity_key, *(each for each in events if each[0] == entity_key))

    async def sync(self) -> None:
        """Registers the new destination."""
        await self.registry.sync([self.new], generation=1, retire=[])

    async def run(self, since: timedelta | None = None, **options: Any) -> Backfill:
        """Runs the backfill to completion."""
        selection = Selection(destination="m", since=since)
        return await self.backfiller.run(self.new, selection, generation=1, why=None, **options)

    async def deliver(self) -> dict[str, list[str]]:
        """Delivers the new destination's due jobs. Returns the events by entity, with `!` appended to redrives."""
        sent: dict[str, list[str]] = {}
        while claimed := await claim(self.store, self.name):
            for job in claimed:
                event = job.body.decode().strip('"')
                sent.setdefault(event[0], []).append(f"{event}!" if job.redrive else event)
            await self.store.settle([done(job) for job in claimed])
        return sent

    async def is_complete(self) -> bool:
        """Returns whether both destinations have the same events in the same order, and `backfill_job` is empty."""
        same = await self.jobs.value(CONTENT, self.name) == await self.jobs.value(CONTENT, "m")
        return same and not await self.jobs.value("SELECT count(*) FROM outbox.backfill_job")

    def die_after(self, monkeypatch: pytest.MonkeyPatch, steps: int) -> None:
        """Makes the backfill crash after `steps` more steps."""
        left = iter(range(steps))

        def check_stop() -> bool:
            if next(left, None) is None:
                raise SimulatedCrashError
            return False

        monkeypatch.setattr(self.backfiller.stop, "is_set", check_stop)


@pytest.fixture(params=["a", "z"])
async def merging(
    request: pytest.FixtureRequest,
    open_database: Callable[..., Awaitable[Database]],
    jobs: Jobs,
    store: Store,
    monkeypatch: pytest.MonkeyPatch,
) -> Merging:
    """A merge into a destination whose name sorts before or after `m`, which determines the order of job ids."""
    monkeypatch.setattr("relay.operator.replay.backfill_steps._REPORT_WAIT_AFTER_S", -1)
    monkeypatch.setattr("relay.operator.replay.backfill_merge._BATCH_SIZE", 3)
    await jobs.connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('m', '{t}')")
    return Merging(await open_database("merging"), jobs, store, request.param)


async def test_backfilled_jobs_are_delivered_before_jobs_inserted_after_the_sync(merging: Merging) -> None:
    await merging.insert("e1", "f1", "e2")
    await merging.sync()
    await merging.insert("e3", "g1")
    await merging.jobs.add("e", None, topic="own", payload='"e4"')
    await merging.insert("e5")
    ended = await merging.run()
    await merging.insert("e6")
    assert (ended.copied, ended.late) == (3, 0)
    assert await merging.deliver() == {"e": ["e1", "e2", "e3", "e4", "e5", "e6"], "f": ["f1"], "g": ["g1"]}


async def test_backfill_that_copied_nothing_can_be_repeated_with_a_wider_selection(merging: Merging) -> None:
    await merging.insert("e1")
    await merging.sync()
    assert (await merging.run(timedelta(0))).copied == 0
    assert (await merging.run()).copied == 1
    assert await merging.deliver() == {"e": ["e1"]}


async def test_merge_handles_a_very_large_gap_in_job_ids(merging: Merging) -> None:
    await merging.insert("e1")
    # Simulates `relay advance-ids`.
    await merging.jobs.connection.execute("SELECT setval('outbox.job_id_seq', 1e15::bigint)")
    await merging.insert("e2")
    await merging.sync()
    await merging.insert("e3")
    await merging.run()
    assert await merging.deliver() == {"e": ["e1", "e2", "e3"]}
    assert await merging.jobs.value("SELECT last_value FROM outbox.job_id_seq") < 1e15 + 2e7


async def test_merge_is_allowed_if_the_jobs_already_delivered_have_no_earlier_events_to_copy(merging: Merging) -> None:
    await merging.insert("e1")
    await merging.sync()
    await merging.insert("f1")
    assert await merging.deliver() == {"f": ["f1"]}
    await merging.insert("e2", "f2")
    await merging.run()
    assert await merging.deliver() == {"e": ["e1", "e2"], "f": ["f2"]}


async def test_out_of_order_merge_requires_force_and_marks_the_late_jobs_as_redrives(merging: Merging) -> None:
    await merging.insert("e1", "e2", "f1")
    await merging.sync()
    await merging.insert("e3")
    await merging.deliver()
    await merging.insert("e4", "f2")
    before = await merging.jobs.value(ROWS)
    with pytest.raises(RelayError, match=r"2 past jobs of 1 entity, such as 'e', would be out of order.*--force"):
        await merging.run()
    assert await merging.jobs.value(ROWS) == before
    assert await merging.jobs.value(PAUSE, merging.name) is None
    assert await list_backfills(merging.database) == []

    ended = await merging.run(force=True)
    assert (ended.copied, ended.late) == (3, 2)
    assert await merging.deliver() == {"e": ["e1!", "e2!", "e4"], "f": ["f1", "f2"]}
    # The delivered job was also moved, so a replay would use the same order as the source.
    assert await merging.is_complete()


async def test_job_moved_by_a_merge_keeps_its_id_and_state(merging: Merging) -> None:
    jobs, store = merging.jobs, merging.store
    await merging.insert("e1", "f1")
    await merging.sync()
    await merging.insert("e2", "e3", "f2", "f3")
    dies, fails = await claim(store, merging.name)
    await store.settle([dead(dies, blocks=True), retry(fails)])
    await jobs.change(fails.id, "redrive = true")
    before = await jobs.row(fails.id)
    await merging.run(force=True)

    after = await jobs.row(fails.id)
    assert {name for name in before if before[name] != after[name]} == {"relay_sequence"}
    await jobs.change(fails.id, "redrive = false")
    assert await merging.deliver() == {"e": ["e1!"], "f": ["f1!"]}
    await jobs.change(fails.id, "run_at = now()")
    assert await merging.deliver() == {"f": ["f2", "f3"]}
    assert await jobs.stranded() == []


async def test_merge_waits_for_a_running_job_and_treats_it_as_delivered(merging: Merging) -> None:
    await merging.insert("e1")
    await merging.sync()
    await merging.insert("e2", "e3")
    [running] = await claim(merging.store, merging.name)
    task = asyncio.create_task(merging.run(force=True))
    while "waiting for 1 running job" not in await merging.said.get():
        pass
    await merging.store.settle([done(running, chain=True)])
    await task
    assert await merging.deliver() == {"e": ["e1!", "e3"]}


async def test_merge_delivers_each_event_once_despite_concurrent_transactions(merging: Merging, begin: Begin) -> None:
    async def waits_for(producer: Any) -> None:
        while f"pid {producer.info.backend_pid}, " not in await merging.said.get():
            pass

    await merging.insert("e1")
    blind = await begin(IsolationLevel.SERIALIZABLE)
    await merging.sync()
    await merging.insert("e2")
    task = asyncio.create_task(merging.run())
    await waits_for(blind)
    late = await begin()
    await late.execute(ENQUEUE, ["f", "f1"])
    await blind.execute(ENQUEUE, ["e", "e3"])
    await blind.commit()
    await waits_for(late)
    # The backfill has now reserved its id range. Give this event one job below that range and one above it.
    await late.execute(
        "WITH below AS (DELETE FROM outbox.job WHERE destination = %s AND entity_key = 'f' RETURNING *)"
        " INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, payload)"
        " SELECT destination, topic, entity_key, idempotency_key, payload FROM below",
        [merging.name],
    )
    await merging.insert("e4")
    await late.commit()
    assert (await task).copied == 2
    assert await merging.deliver() == {"e": ["e1", "e2", "e3", "e4"], "f": ["f1"]}


async def test_merge_distinguishes_equal_idempotency_keys_and_does_not_revive_canceled_jobs(merging: Merging) -> None:
    jobs = merging.jobs
    await jobs.add("e", None, idempotency_key="k", payload='"e1"')
    await merging.sync()
    await jobs.add("e", None, idempotency_key="k", payload='"e2"')
    await merging.insert("f1")
    await jobs.connection.execute(
        "UPDATE outbox.job SET status = 'discarded', holds_lane = false, finished_at = now()"
        " WHERE destination = %s AND entity_key = 'f'",
        [merging.name],
    )
    await merging.run()
    assert await merging.deliver() == {"e": ["e1", "e2"]}


async def test_merge_that_crashes_at_every_step_resumes_and_completes(
    merging: Merging, monkeypatch: pytest.MonkeyPatch
) -> None:
    await merging.insert("e1", "f1")
    await merging.sync()
    await merging.insert("e2", "f2", "e3", "f3")
    phases, steps, state = set[str | None](), 0, None
    while state is None or not state.ended:
        # The check and copy phases restart after a crash, so each run must be allowed one more step. The move phase
        # resumes where it stopped.
        steps = 2 if state and state.phase == "move" else steps + 1
        merging.die_after(monkeypatch, steps)
        with suppress(SimulatedCrashError):
            await merging.run()
        state = await merging.backfiller.state(merging.name)
        assert state is not None
        phases.add(state.phase)
        assert await merging.jobs.stranded() == []
        if state.phase == "move" and not state.ended:
            with pytest.raises(RelayError, match="can no longer be aborted"):
                await merging.backfiller.abort(merging.name, why=None)
    assert phases == {"check", "copy", "move"}
    assert await merging.is_complete()


async def test_aborting_a_merge_removes_only_the_copied_jobs(merging: Merging, monkeypatch: pytest.MonkeyPatch) -> None:
    await merging.insert("e1", "e2")
    await merging.sync()
    await merging.insert("e3")
    await merging.registry.pause(merging.name, "not ready")
    before, runs = await merging.jobs.value(ROWS), Counter[str | None]()
    with monkeypatch.context() as patched:
        while not await merging.jobs.value("SELECT copied FROM outbox.backfill"):
            # Each run gets one step further in its phase.
            phase = await merging.jobs.value("SELECT phase FROM outbox.backfill")
            runs[phase] += 1
            merging.die_after(patched, runs[phase])
            with suppress(SimulatedCrashError):
                await merging.run()
    # The table must reject these statements of an older release, which would copy jobs twice or remove the destination.
    for statement in ("backfill_cutoff", "backfill_abort"):
        with pytest.raises(psycopg.errors.CheckViolation):
            await merging.database.transact((statement, {"destination": merging.name, "actor": "ada", "why": None}))
    with pytest.raises(RelayError, match="while a backfill"):
        await Replays(merging.database).plan(Selection(destination=merging.name))

    assert await merging.backfiller.abort(merging.name, why=None) == 2
    assert await merging.jobs.value(ROWS) == before
    assert await merging.jobs.value(PAUSE, merging.name) == "not ready"
    assert (await merging.run()).pause_why == "not ready"
    assert await merging.is_complete()


async def test_jobs_discarded_by_an_aborted_backfill_are_copied_by_a_later_merge(
    merging: Merging, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patched, suppress(SimulatedCrashError):
        merging.die_after(patched, 0)
        await merging.run(force=True)  # skips the scan that precedes the start
    await merging.insert("e1")
    assert await merging.backfiller.abort(merging.name, why=None) == 1
    await merging.sync()
    await merging.run()
    assert await merging.deliver() == {"e": ["e1"]}


async def test_merge_is_rejected_if_retention_may_have_deleted_delivered_jobs(merging: Merging) -> None:
    await merging.sync()
    await merging.jobs.connection.execute("UPDATE outbox.registration SET registered_at = now() - interval '2 d'")
    with pytest.raises(RelayError, match="could send duplicates; pass --since 23h"):
        await merging.run(retention_s=86_400)
    assert (await merging.run(timedelta(hours=23), retention_s=86_400)).ended


async def test_merge_is_rejected_if_the_source_was_backfilled_after_the_sync(merging: Merging, empty_log) -> None:
    await merging.sync()
    await merging.jobs.connection.execute(
        "INSERT INTO outbox.backfill (destination, source, next_id, last_id, ended_at) VALUES ('m', 'x', 1, 2, now())"
    )
    await merging.registry.sync([replace(merging.new, topics=("t", "own", "added"))], generation=1, retire=[])
    await empty_log()
    with pytest.raises(RelayError, match="their jobs cannot be compared"):
        await merging.run()


@pytest.mark.parametrize("registered", [False, True])
@pytest.mark.parametrize(("for_s", "resumed", "stays"), [(None, False, True), (0, False, False), (None, True, False)])
async def test_last_pause_or_resume_during_a_backfill_applies_after_it_ends(
    merging: Merging,
    monkeypatch: pytest.MonkeyPatch,
    *,
    registered: bool,
    for_s: int | None,
    resumed: bool,
    stays: bool,
) -> None:
    if registered:
        await merging.sync()
    with monkeypatch.context() as patched, suppress(SimulatedCrashError):
        merging.die_after(patched, 0)
        await merging.run(force=True)  # skips the scan that precedes the start
    assert (await merging.registry.pause(merging.name, "incident", for_s=for_s)).backfilled
    if resumed:
        with pytest.raises(RelayError, match="will resume when the backfill finishes"):
            await merging.registry.resume(merging.name)
    # During the backfill, the pause must have no end time, or a replica would resume the destination too early.
    assert await merging.jobs.value(f"{PAUSE} AND paused_until IS NULL", merging.name)
    await merging.run()
    assert await merging.jobs.value(PAUSE, merging.name) == ("incident" if stays else None)
