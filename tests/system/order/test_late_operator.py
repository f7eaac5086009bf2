"""A late lower id that starts and ends while an operator changes the holder of its lane.

Each operation is paused when it has locked the lane but not changed the job, and again before its commit. In between, a
lower id is committed, claimed and delivered. The operation then finds the lower id running and unblocks nothing, and
the settle of the lower id still sees the old holder and unblocks nothing either. Only the operation's second
transaction can unblock the job behind them.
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
from relay.operator.jobs.single import Jobs as Operator
from tests.support.engine.jobs import Jobs, claim, dead, done, retry
from tests.support.engine.lane import deliver
from tests.support.engine.store import Store
from tests.support.retention import prune_dead
from tests.system.order.pauses import pause_points

Open = Callable[..., Awaitable[Database]]


@dataclass(frozen=True)
class Verb:
    """An operation on the holder, which is dead or in backoff, and the statuses that are left."""

    holder: str
    act: Callable[[Database, int], Coroutine[Any, Any, object]]
    left: list[str]


async def cancel(database: Database, holder: int) -> object:
    """`relay job cancel ID`."""
    return await Operator(database, actor="ada").cancel(holder, None)


async def cancel_many(database: Database, _: int) -> object:
    """`relay job cancel --topic`."""
    return await WaitingJobs(database, actor="ada").cancel(Selection(topic="first"))


async def discard(database: Database, holder: int) -> object:
    """`relay dead discard ID`."""
    return await DeadLetters(database, actor="ada").discard(Selection(ids=(holder,)))


async def retain(database: Database, _: int) -> object:
    """Retention of dead letters."""
    return await prune_dead(database, 0.0, limit=10)


async def release(database: Database, _: int) -> object:
    """The sweep after a change of policy to `skip`."""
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
    """Inserts a job that a claim then blocks behind the holder. Returns its id."""
    id_ = await jobs.add("e")
    assert await claim(store) == []
    assert await jobs.statuses(id_) == ["blocked"]
    return id_


@pytest.mark.parametrize("behind", ["before", "meanwhile"])
@pytest.mark.parametrize("name", VERBS)
async def test_a_late_lower_id_during_an_operation_strands_no_lane(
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
