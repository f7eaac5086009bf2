"""A race between an operation on a lane's head job (the holder) and a late-committing job with a lower id.

Each operation is paused after it has locked the lane but before it changes the holder, and again before it commits.
Meanwhile, a job with a lower id is committed, claimed and delivered. The operation sees that job running and unblocks
nothing. Settling that job still sees the old holder, and unblocks nothing either. Only the operation's second
transaction can unblock the job behind both.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from typing import Any

import pytest

from relay.database.connection.pool import Database
from relay.engine.lanes.repair import skip_dead_holders
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.jobs.selection import Selection
from relay.operator.jobs.single import Jobs as SingleJobs
from tests.support.engine.jobs import Jobs, claim, dead, done, retry
from tests.support.engine.lane import deliver
from tests.support.engine.store import Store
from tests.support.retention import prune_dead
from tests.system.order.pauses import pause_points

Open = Callable[..., Awaitable[Database]]


@dataclass(frozen=True)
class Verb:
    """An operation on a lane's head job. `holder` is that job's status before, and `left` its status afterward.

    `left` is empty if the operation deletes the job.
    """

    holder: str
    act: Callable[[Database, int], Coroutine[Any, Any, object]]
    left: list[str]


async def cancel(database: Database, holder: int) -> object:
    """`relay job cancel ID`."""
    return await SingleJobs(database, actor="ada").cancel(holder, None)


async def cancel_many(database: Database, _: int) -> object:
    """`relay job cancel --topic`."""
    return await WaitingJobs(database, actor="ada").cancel(Selection(topic="first"))


async def discard(database: Database, holder: int) -> object:
    """`relay dead discard ID`."""
    return await DeadLetters(database, actor="ada").discard(Selection(ids=(holder,)))


async def retain(database: Database, _: int) -> object:
    """Deletes dead letters, as retention does."""
    return await prune_dead(database, 0.0, limit=10)


async def release(database: Database, _: int) -> object:
    """Runs the sweep that unblocks lanes after `on_dead` changes to `skip`."""
    return await skip_dead_holders(database, ["a"], limit=10)


VERBS = {
    "cancel of a pending job": Verb("pending", cancel, ["discarded"]),
    "cancel of a dead job": Verb("dead", cancel, ["discarded"]),
    "cancel of many": Verb("pending", cancel_many, ["discarded"]),
    "discard": Verb("dead", discard, ["discarded"]),
    "retention": Verb("dead", retain, []),
    "release of standing lanes": Verb("dead", release, ["dead"]),
}


async def blocked_behind(store: Store, jobs: Jobs) -> int:
    """Inserts a job, runs a claim that blocks the job behind the lane's head, and returns the job's id."""
    id_ = await jobs.add("e")
    assert await claim(store) == []
    assert await jobs.statuses(id_) == ["blocked"]
    return id_


@pytest.mark.parametrize("behind", ["before", "meanwhile"])
@pytest.mark.parametrize("name", VERBS)
async def test_lower_job_id_committed_during_an_operator_action_leaves_no_entity_blocked(
    store: Store, jobs: Jobs, open_database: Open, name: str, behind: str
) -> None:
    """Without the second transaction of lanes.locked, nothing would unblock the last job."""
    verb = VERBS[name]
    late = await jobs.skip_id()
    holder = await jobs.add("e", topic="first")
    [running] = await claim(store)
    await store.settle([dead(running, blocks=True) if verb.holder == "dead" else retry(running, 3_600.0)])
    last = await blocked_behind(store, jobs) if behind == "before" else None
    database = await open_database("operator")
    async with pause_points(jobs.connection, holder, "operator") as stop:
        acting = asyncio.create_task(verb.act(database, holder))
        await stop.reached()
        await jobs.add("e", id=late)
        [overtaking] = await claim(store)
        assert overtaking.id == late
        await stop.let_change()
        await stop.reached()
        last = last or await blocked_behind(store, jobs)
        await store.settle([done(overtaking)])
        assert await jobs.statuses(late, last) == ["done", "blocked"]
        await stop.let_commit()
        await acting
    assert await jobs.stranded() == []
    assert await jobs.statuses(late, holder, last) == ["done", *verb.left, "pending"]
    assert await deliver(store) == [last]
