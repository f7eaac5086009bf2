"""The settler writes each outcome exactly once, in batches, and a locked row does not delay other outcomes."""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field

import psycopg
import pytest

from relay.database.connection.errors import UNAVAILABLE_ERRORS
from relay.engine.loops import Loop
from relay.engine.settle.settler import Settler
from relay.model.claim import SettleResult
from relay.model.delivery import Settlement
from tests.support.engine.gate import Gate
from tests.support.engine.jobs import settled_ids
from tests.support.engine.stage import claim, insert, job, statuses
from tests.support.engine.store import Store
from tests.support.postgres import Postgres
from tests.support.queries import Connection


@dataclass
class SettleLoop:
    """Wraps a `Settler` and records the results of its batches."""

    store: Store
    written: dict[int, bool] = field(default_factory=dict)
    started: list[int] = field(default_factory=list)
    batches: int = 0
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    def __post_init__(self) -> None:
        self.settler = Settler(self.store, on_settled=self._on_settled)

    def _on_settled(self, batch: Sequence[Settlement], settled: SettleResult, _since_s: float) -> None:
        self.batches += 1
        self.written |= {each.job.id: each.job.id in settled_ids(settled) for each in batch}
        self.started += [each.id for each in settled.started]
        self.changed.set()

    async def until(self, true: Callable[[], bool]) -> None:
        """Waits until the condition is true, checking it after each batch."""
        async with asyncio.timeout(30):
            while not true():
                await self.changed.wait()
                self.changed.clear()


@pytest.fixture
def settle_loop(store: Store) -> SettleLoop:
    """A settle loop on an empty database."""
    return SettleLoop(store)


async def run_loop_during(settle_loop: SettleLoop, story: Callable[[], Awaitable[None]]) -> None:
    """Runs the settler in a background loop, as a replica does, until `story` returns."""
    loop = Loop("settle", settle_loop.settler.step, random.Random(1))
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        group.create_task(loop.run())
        await story()
        loop.stop()


async def test_one_batch_writes_all_queued_outcomes(settle_loop: SettleLoop, connection: Connection) -> None:
    await insert(connection, 20)
    for each in await claim(settle_loop.store, 20):
        settle_loop.settler.put(Settlement(each, "done"))
    assert not settle_loop.settler.is_empty
    assert await settle_loop.settler.step() == float("inf")
    assert (settle_loop.batches, settle_loop.settler.is_empty) == (1, True)
    assert settle_loop.written == dict.fromkeys(range(1, 21), True)
    assert await statuses(connection) == ["done"] * 20
    assert await settle_loop.settler.step() == float("inf")
    assert settle_loop.batches == 1


async def test_deferred_outcomes_are_batched_with_the_next_immediate_outcome(settle_loop, connection) -> None:
    await insert(connection, 3)
    *early, last = await claim(settle_loop.store, 3)
    assert [settle_loop.settler.put(Settlement(each, "done", linger_s=600)) for each in early] == [True, False]
    assert 0 < await settle_loop.settler.step() <= 600
    assert (settle_loop.batches, settle_loop.settler.is_empty) == (0, False)
    assert settle_loop.settler.put(Settlement(last, "done"))
    assert await settle_loop.settler.step() == float("inf")
    assert (settle_loop.batches, list(settle_loop.written)) == (1, [each.id for each in (*early, last)])


async def test_deferred_outcome_is_written_alone_when_its_maximum_delay_ends(
    settle_loop: SettleLoop, connection: Connection
) -> None:
    await insert(connection, 1)
    [only] = await claim(settle_loop.store, 1)
    settle_loop.settler.put(Settlement(only, "done", linger_s=0.01))
    await run_loop_during(settle_loop, lambda: settle_loop.until(lambda: settle_loop.batches == 1))
    assert await statuses(connection) == ["done"]


async def test_claims_wait_while_more_than_two_batches_are_queued(settle_loop: SettleLoop) -> None:
    async def claim_nothing() -> float:
        return 0.0

    for number in range(1, 1002):
        settle_loop.settler.put(Settlement(job(number), "done"))
    async with asyncio.timeout(30):
        claiming = asyncio.ensure_future(settle_loop.settler.apply_backpressure(claim_nothing)())
        await asyncio.sleep(0)
        assert not claiming.done()
        await settle_loop.settler.step()
        await claiming


async def test_jobs_of_an_unacknowledged_claim_are_released_without_counting_an_attempt(settle_loop, connection):
    await insert(connection, 2, "lane")
    await insert(connection, 1)
    unread = await claim(settle_loop.store, 8)
    await insert(connection, 1)
    await claim(settle_loop.store, 8)
    settle_loop.settler.put_unacked_claim(unread[0].locked_by)
    assert not settle_loop.settler.is_empty
    await run_loop_during(settle_loop, lambda: settle_loop.until(lambda: len(settle_loop.written) == 2))
    assert await statuses(connection) == ["pending", "blocked", "pending", "running"]
    assert sorted((each.id, each.attempts) for each in await claim(settle_loop.store, 8)) == [(1, 1), (3, 1)]


async def test_chained_settle_starts_the_next_job_of_the_lane(settle_loop: SettleLoop, connection: Connection) -> None:
    await insert(connection, 3, "lane")
    [first] = await claim(settle_loop.store, 8)
    settle_loop.settler.put(Settlement(first, "done", chain=True))
    await settle_loop.settler.step()
    assert settle_loop.started == [2]
    assert await statuses(connection) == ["done", "running", "blocked"]


async def test_outcome_is_not_written_after_the_lease_is_lost(
    settle_loop: SettleLoop, other_store: Store, connection: Connection
) -> None:
    await insert(connection, 1)
    [mine] = await claim(settle_loop.store, 1)
    await connection.execute("UPDATE outbox.job SET status = 'pending', locked_by = NULL, locked_until = NULL")
    [theirs] = await claim(other_store, 1)
    assert theirs.claims == mine.claims + 1
    settle_loop.settler.put(Settlement(mine, "dead"))
    await settle_loop.settler.step()
    assert settle_loop.written == {1: False}
    assert await statuses(connection) == ["running"]


@pytest.fixture
async def other(connection: Connection, database: str) -> AsyncIterator[psycopg.AsyncConnection]:
    """A second database session, for holding row locks."""
    del connection
    async with await psycopg.AsyncConnection.connect(database) as other:
        yield other


async def test_outcome_of_a_locked_row_is_postponed_while_the_rest_of_the_batch_is_written(
    settle_loop: SettleLoop, connection: Connection, other: psycopg.AsyncConnection
) -> None:
    await insert(connection, 3)
    jobs = await claim(settle_loop.store, 3)
    await other.execute("SELECT FROM outbox.job WHERE id = 3 FOR UPDATE")
    for each in jobs:
        settle_loop.settler.put(Settlement(each, "done"))
    assert await settle_loop.settler.step() <= 0.5
    assert settle_loop.written == {1: True, 2: True}
    assert await statuses(connection) == ["done", "done", "running"]
    assert not settle_loop.settler.is_empty
    await other.commit()

    async def story() -> None:
        await settle_loop.until(lambda: 3 in settle_loop.written)

    await run_loop_during(settle_loop, story)
    assert await statuses(connection) == ["done"] * 3
    assert settle_loop.settler.is_empty


async def test_outcome_of_a_locked_row_is_retried_separately_from_new_outcomes(
    settle_loop: SettleLoop, connection: Connection, other: psycopg.AsyncConnection
) -> None:
    await insert(connection, 4)
    locked, *others = await claim(settle_loop.store, 4)
    await other.execute("SELECT FROM outbox.job WHERE id = 1 FOR UPDATE")
    settle_loop.settler.put(Settlement(locked, "done"))
    # Sleep until the retry of the locked row is due.
    await asyncio.sleep(await settle_loop.settler.step())
    for each in others:
        settle_loop.settler.put(Settlement(each, "done"))
    while len(settle_loop.written) < 3:
        await settle_loop.settler.step()
    assert settle_loop.written == dict.fromkeys((2, 3, 4), True)
    assert settle_loop.batches == 1


async def test_many_locked_rows_do_not_starve_the_outcomes_of_other_jobs(
    settle_loop: SettleLoop, connection: Connection, other: psycopg.AsyncConnection
) -> None:
    """Trying every locked row once takes over 0.5 s, after which the first locked row is due for a retry again."""
    await insert(connection, 43)
    *locked, first, second, third = await claim(settle_loop.store, 43)
    await other.execute("SELECT FROM outbox.job WHERE id <= %s FOR UPDATE", [len(locked)])
    for each in locked:
        settle_loop.settler.put(Settlement(each, "done"))
    await settle_loop.settler.step()
    for each in (first, second, third):
        settle_loop.settler.put(Settlement(each, "done"))
        # One of the two steps may be spent on retrying a locked row.
        await settle_loop.settler.step()
        await settle_loop.settler.step()
        assert settle_loop.written[each.id]
    assert len(settle_loop.written) == 3
    await other.commit()
    await run_loop_during(settle_loop, lambda: settle_loop.until(lambda: len(settle_loop.written) == 43))
    assert await statuses(connection) == ["done"] * 43


async def test_postponed_outcomes_are_written_in_batches_once_their_rows_are_unlocked(
    settle_loop: SettleLoop, connection: Connection, other: psycopg.AsyncConnection
) -> None:
    """Writing thousands of outcomes one by one would exceed the 2 s grace period for expired leases."""
    await insert(connection, 60)
    jobs = await claim(settle_loop.store, 60)
    await other.execute("SELECT FROM outbox.job FOR UPDATE")
    for each in jobs:
        settle_loop.settler.put(Settlement(each, "done"))
    await settle_loop.settler.step()
    await other.commit()
    await run_loop_during(settle_loop, lambda: settle_loop.until(lambda: len(settle_loop.written) == 60))
    assert settle_loop.batches <= 6


async def test_outcomes_are_kept_while_the_database_is_unreachable(
    settle_loop: SettleLoop, connection: Connection, postgres: Postgres
) -> None:
    await insert(connection, 3)
    jobs = await claim(settle_loop.store, 3)
    await asyncio.to_thread(postgres.stop)
    try:
        for each in jobs:
            settle_loop.settler.put(Settlement(each, "done"))
        with pytest.raises(UNAVAILABLE_ERRORS):
            await settle_loop.settler.step()
        assert not settle_loop.settler.is_empty
        assert settle_loop.batches == 0
    finally:
        await asyncio.to_thread(postgres.start)

    async def story() -> None:
        await settle_loop.until(lambda: len(settle_loop.written) == 3)

    await run_loop_during(settle_loop, story)
    assert settle_loop.written == dict.fromkeys((1, 2, 3), True)
    assert settle_loop.batches == 1


async def test_outcomes_are_written_even_if_inserting_their_event_fails(
    settle_loop: SettleLoop, connection: Connection
) -> None:
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('ops', '{relay.*}')")
    await insert(connection, 2)
    for each in await claim(settle_loop.store, 2):
        settle_loop.settler.put(Settlement(each, "dead"))
    await connection.execute("ALTER TABLE outbox.job ADD CONSTRAINT no_events CHECK (destination <> 'ops')")
    try:
        await settle_loop.settler.step()
    finally:
        await connection.execute("ALTER TABLE outbox.job DROP CONSTRAINT no_events")
    assert await statuses(connection) == ["dead", "dead"]


async def test_settler_is_stalled_while_its_statement_hangs(settle_loop, connection):
    await insert(connection, 1)
    [only] = await claim(settle_loop.store, 1)
    settle_loop.settler.put(Settlement(only, "done"))
    gate = Gate(connection)
    await gate.close("done")
    assert not settle_loop.settler.is_stalled
    writing = asyncio.ensure_future(settle_loop.settler.step())
    try:
        async with asyncio.timeout(20):
            while not settle_loop.settler.is_stalled:
                await asyncio.wait([writing], timeout=0.05)
    finally:
        await gate.remove()
        await writing
    assert (settle_loop.written, settle_loop.settler.is_stalled) == ({1: True}, False)
