"""Every transaction that makes jobs due without an INSERT wakes the replicas."""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from relay.database.connection.pool import Database
from relay.database.store.fleet import Fleet
from relay.database.store.jobs import Store
from relay.model.delivery import Settlement
from relay.model.served import ServedDestinations
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.route import Routed, route
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.selection import Selection
from tests.conftest import POOLER, Connection
from tests.integration.database.jobs import Jobs, claim, dead, done

pytestmark = pytest.mark.skipif(bool(POOLER), reason="a pooler in transaction mode swallows NOTIFY")


@pytest.fixture
async def operator(open_database: Callable[..., Awaitable[Database]]) -> Database:
    """The connections of an operator's command."""
    return await open_database("operator")


@pytest.fixture
async def wakes(connection: Connection) -> Callable[[Awaitable[Any]], Awaitable[bool]]:
    """Returns whether an action sends a NOTIFY for the destination `a`."""
    await connection.execute("LISTEN outbox")

    async def wakes_(action: Awaitable[Any]) -> bool:
        await action
        await connection.execute("NOTIFY outbox, 'the end'")
        heard = [each.payload async for each in connection.notifies(timeout=20, stop_after=1)]
        return heard[0] == "a"

    return wakes_


Wakes = Callable[[Awaitable[Any]], Awaitable[bool]]


async def test_a_released_job_wakes_them(wakes: Wakes, store: Store, jobs: Jobs) -> None:
    await jobs.add_many(2)
    first, second = await claim(store)
    assert not await wakes(store.settle([done(first)]))
    assert await wakes(store.settle([Settlement(second, "pending", charged=False)]))


async def test_a_redrive_wakes_them(wakes: Wakes, store: Store, jobs: Jobs, operator: Database) -> None:
    await jobs.add()
    [job] = await claim(store)
    await store.settle([dead(job, blocks=False)])
    redrive = DeadLetters(operator, actor="ada").redrive
    assert await wakes(redrive(Selection(ids=(job.id,))))
    assert not await wakes(redrive(Selection(destination="other")))


async def test_a_discard_that_unblocks_a_lane_wakes_them(
    wakes: Wakes, store: Store, jobs: Jobs, operator: Database
) -> None:
    await jobs.add_many(2, "lane")
    [job] = await claim(store)
    await store.settle([dead(job, blocks=True)])
    assert await claim(store) == []
    assert await wakes(DeadLetters(operator, actor="ada").discard(Selection(ids=(job.id,))))


async def test_a_cancel_that_unblocks_a_lane_wakes_them(
    wakes: Wakes, store: Store, jobs: Jobs, operator: Database
) -> None:
    first = await jobs.add("lane")
    await jobs.change(first, "run_at = now() + '1 h'")
    await jobs.add("lane")
    assert await claim(store) == []
    assert await wakes(WaitingJobs(operator, actor="ada").cancel(Selection(entity_key="lane", limit=1)))


async def test_a_resume_wakes_them(wakes: Wakes, operator: Database) -> None:
    assert await wakes(Destinations(operator).resume("a"))


async def test_the_end_of_a_limited_pause_wakes_them(wakes: Wakes, operator: Database, connection: Connection) -> None:
    fleet = Fleet(operator, ServedDestinations(), name="one")
    await connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_until, paused_why) VALUES ('a', now(), now(), 'x')"
    )
    assert await wakes(fleet.beat({}, idle=False))
    assert not await wakes(fleet.beat({}, idle=False))


async def test_a_route_wakes_them(wakes: Wakes, jobs: Jobs, operator: Database) -> None:
    await jobs.add(destination=None)
    assert not await wakes(route(operator, Routed(dry_run=False), actor="ada"))
    await jobs.connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('a', '{*}')")
    assert await wakes(route(operator, Routed(dry_run=False), actor="ada"))
