"""Operations that make jobs due without an INSERT wake the replicas with a NOTIFY.

The NOTIFY is sent after the change has committed, in a separate transaction that does not wait for the WAL flush.
"""

from collections.abc import Awaitable, Callable

import pytest

from relay.database.connection.pool import Database
from relay.engine.fleet.store import FleetStore
from relay.engine.lanes.repair import unblock_stranded
from relay.maintenance.routing import Router
from relay.model.delivery import Settlement
from relay.model.notification import NotifyCommand
from relay.model.served import ServedDestinations
from relay.operator.bulk.cancellation import WaitingJobs
from relay.operator.bulk.dead_letters import DeadLetters
from relay.operator.bulk.route import Routed, route
from relay.operator.destinations.registry import Destinations
from relay.operator.jobs.selection import Selection
from relay.operator.replay.replays import Replays
from relay.replay.replayer import Replayer
from tests.support.engine.jobs import Jobs, claim, dead, done, release, settled_ids
from tests.support.engine.store import Store
from tests.support.environment import POOLER
from tests.support.queries import Connection
from tests.support.wakes import Wakes

pytestmark = pytest.mark.skipif(bool(POOLER), reason="a pooler in transaction mode swallows NOTIFY")


@pytest.fixture
async def operator(open_database: Callable[..., Awaitable[Database]]) -> Database:
    """The connection pool of a CLI command."""
    return await open_database("operator")


async def test_releasing_a_job_wakes_the_replicas(wakes: Wakes, store: Store, jobs: Jobs) -> None:
    await jobs.add_many(2)
    first, second = await claim(store)
    assert not await wakes(store.settle([done(first)]))
    assert await wakes(store.settle([Settlement(second, "pending", counts_as_attempt=False)]))


async def test_redrive_wakes_the_replicas(wakes: Wakes, store: Store, jobs: Jobs, operator: Database) -> None:
    await jobs.add()
    [job] = await claim(store)
    await store.settle([dead(job, blocks=False)])
    redrive = DeadLetters(operator, actor="ada").redrive
    assert await wakes(redrive(Selection(ids=(job.id,))))
    assert not await wakes(redrive(Selection(destination="other")))


async def test_discard_that_unblocks_a_lane_wakes_the_replicas(
    wakes: Wakes, store: Store, jobs: Jobs, operator: Database
) -> None:
    await jobs.add_many(2, "lane")
    [job] = await claim(store)
    await store.settle([dead(job, blocks=True)])
    assert await claim(store) == []
    assert await wakes(DeadLetters(operator, actor="ada").discard(Selection(ids=(job.id,))))


async def test_cancel_that_unblocks_a_lane_wakes_the_replicas(
    wakes: Wakes, store: Store, jobs: Jobs, operator: Database
) -> None:
    first = await jobs.add("lane")
    await jobs.change(first, "run_at = now() + '1 h'")
    await jobs.add("lane")
    assert await claim(store) == []
    assert await wakes(WaitingJobs(operator, actor="ada").cancel(Selection(entity_key="lane", limit=1)))


async def test_resuming_a_destination_wakes_the_replicas(wakes: Wakes, operator: Database) -> None:
    await Destinations(operator).pause("a", why="a test")
    assert await wakes(Destinations(operator).resume("a"))


async def test_resume_with_now_option_sends_the_resume_notification(wakes: Wakes, operator: Database) -> None:
    assert await wakes(Destinations(operator).resume("a", now=True), NotifyCommand.RESUME)


async def test_expiry_of_a_timed_pause_wakes_the_replicas(
    wakes: Wakes, operator: Database, connection: Connection
) -> None:
    fleet = FleetStore(operator, ServedDestinations(), name="one")
    await connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_until, paused_why) VALUES ('a', now(), now(), 'x')"
    )
    assert await wakes(fleet.heartbeat({}, idle=False))
    assert not await wakes(fleet.heartbeat({}, idle=False))


async def test_route_command_wakes_the_replicas_only_if_it_routes_a_job(
    wakes: Wakes, jobs: Jobs, operator: Database
) -> None:
    await jobs.add(destination=None)
    assert not await wakes(route(operator, Routed(dry_run=False), actor="ada"))
    await jobs.connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('a', '{*}')")
    assert await wakes(route(operator, Routed(dry_run=False), actor="ada"))


async def test_background_routing_of_a_job_wakes_the_replicas(wakes: Wakes, jobs: Jobs, operator: Database) -> None:
    unrouted = await jobs.add(destination=None)
    await jobs.connection.execute("INSERT INTO outbox.routing_failure (job_id) VALUES (%s)", [unrouted])
    await jobs.connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('a', '{*}')")
    assert await wakes(Router(operator, actor="one").step())


async def test_repairing_a_stranded_lane_wakes_the_replicas(wakes: Wakes, jobs: Jobs, operator: Database) -> None:
    await jobs.change(await jobs.add("lane"), "status = 'blocked'")
    assert await wakes(unblock_stranded(operator, [("a", "lane")]))


async def test_starting_advancing_and_stopping_a_replay_each_wake_the_replicas(
    wakes: Wakes, store: Store, jobs: Jobs, operator: Database
) -> None:
    await jobs.add()
    await store.settle([done(job) for job in await claim(store)])
    replays, replayer, everything = (
        Replays(operator, actor="ada", configured=["a"]),
        Replayer(operator),
        Selection(destination="a"),
    )
    assert await wakes(
        replays.start(await replays.plan(everything), everything, rate_per_s=1, why=None), NotifyCommand.REPLAY
    )
    await replayer.step()
    assert await wakes(replayer.step(), NotifyCommand.POLL)
    assert await wakes(replays.stop(await jobs.value("SELECT id FROM outbox.replay"), why=None), NotifyCommand.REPLAY)


async def test_failed_notify_does_not_fail_the_settle(store: Store, jobs: Jobs) -> None:
    await jobs.add()
    [job] = await claim(store)
    await jobs.connection.execute("REVOKE EXECUTE ON FUNCTION pg_notify FROM PUBLIC")
    try:
        assert settled_ids(await store.settle([release(job)])) == {job.id}
    finally:
        await jobs.connection.execute("GRANT EXECUTE ON FUNCTION pg_notify TO PUBLIC")
    assert await jobs.statuses(job.id) == ["pending"]
