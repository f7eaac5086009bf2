"""Which `relay.*` events are inserted, for which subscribers, and what happens if the insert fails."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

import pytest

from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database
from relay.engine.lanes.repair import report_blocked
from relay.model.delivery import ErrorClass, Settlement
from relay.operator.destinations.registry import Destinations
from tests.support.engine.jobs import FAILURE, Jobs, claim, dead, done, reclaim, settled_ids, webhook
from tests.support.engine.reporter import Reporter
from tests.support.engine.stage import job as staged_job
from tests.support.engine.store import Store

REFUSE = {
    "check": "ALTER TABLE outbox.job ADD CONSTRAINT no_events CHECK (NOT starts_with(topic, 'relay.')) NOT VALID",
    "assert": """
        CREATE FUNCTION no_events() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN ASSERT false; END';
        CREATE TRIGGER no_events AFTER INSERT ON outbox.job
            FOR EACH ROW WHEN (starts_with(NEW.topic, 'relay.')) EXECUTE FUNCTION no_events()""",
}
ACCEPT = "ALTER TABLE outbox.job DROP CONSTRAINT IF EXISTS no_events; DROP FUNCTION IF EXISTS no_events CASCADE"


@pytest.fixture
async def subscribed_jobs(jobs: Jobs) -> Jobs:
    """The `jobs` helper, with destinations `ops` and `a` subscribed to `relay.*`, and `b` subscribed to `*`."""
    await jobs.connection.execute(
        "INSERT INTO outbox.destination (name, topics) VALUES ('a', '{relay.*}'), ('b', '{*}'), ('ops', '{relay.*}')"
    )
    return jobs


async def events(jobs: Jobs, topic: str = "relay.job.dead") -> list[tuple[str, str, dict[str, Any]]]:
    """Returns the destination, entity key and data of each event with this topic, ordered by id."""
    query = "SELECT destination, entity_key, payload -> 'data' FROM outbox.job WHERE topic = %s ORDER BY id"
    return [tuple(row) for row in await (await jobs.connection.execute(query, [topic])).fetchall()]


async def test_settle_emits_one_job_dead_event_per_affected_destination(store: Store, subscribed_jobs: Jobs) -> None:
    of_a, of_c = await subscribed_jobs.add_many(3), await subscribed_jobs.add_many(2, destination="c")
    claimed = [*await claim(store), *await claim(store, "c")]
    await store.settle([*(dead(job, blocks=False) for job in claimed[1:]), done(claimed[0])])
    expected = {"why": "answered 503"}
    expected_for_c = {"count": 2, "job_ids": of_c, **expected}
    assert await events(subscribed_jobs) == [
        ("ops", "a", {"count": 2, "job_ids": of_a[1:], **expected}),
        ("a", "c", expected_for_c),
        ("ops", "c", expected_for_c),
    ]


async def test_job_dead_event_lists_at_most_100_job_ids(store: Store, subscribed_jobs: Jobs) -> None:
    ids = await subscribed_jobs.add_many(102)
    await store.settle([dead(job, blocks=False) for job in await claim(store, free=200, width=200)])
    [(_, _, data)] = await events(subscribed_jobs)
    assert (data["count"], data["job_ids"]) == (102, ids[:100])


async def test_relay_event_that_becomes_dead_does_not_emit_another_event(store: Store, subscribed_jobs: Jobs) -> None:
    await subscribed_jobs.add(topic="relay.job.dead")
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    assert await subscribed_jobs.value("SELECT count(*) FROM outbox.job") == 1


async def test_settling_a_dead_job_twice_emits_only_one_event(store: Store, subscribed_jobs: Jobs) -> None:
    id_ = await subscribed_jobs.add()
    [job] = await claim(store)
    await store.settle([dead(job, blocks=False)])
    assert settled_ids(await store.settle([dead(job, blocks=False)])) == set()
    assert [data["job_ids"] for _, _, data in await events(subscribed_jobs)] == [[id_]]


async def test_job_that_becomes_dead_after_its_lease_expires_emits_an_event(
    store: Store, subscribed_jobs: Jobs
) -> None:
    id_ = await subscribed_jobs.add(max_attempts=1, attempts=1, claims=1)
    await claim(store)
    await subscribed_jobs.change(id_, "locked_until = now() - interval '1 s'")
    await reclaim(store, webhook())
    why = "the lease expired before an outcome was written"
    assert await events(subscribed_jobs) == [("ops", "a", {"count": 1, "job_ids": [id_], "why": why})]


async def test_no_event_is_inserted_without_a_subscriber(store: Store, jobs: Jobs) -> None:
    await jobs.add()
    await store.settle([dead(job, blocks=False) for job in await claim(store)])
    assert await jobs.value("SELECT count(*) FROM outbox.job") == 1


async def test_pausing_and_resuming_a_destination_emit_events(
    open_database: Callable[..., Awaitable[Database]], subscribed_jobs: Jobs
) -> None:
    registry = Destinations(await open_database(), actor="ada")
    for name in ("a", "new"):
        assert (await registry.pause(name, "closed")).changed
        assert not (await registry.pause(name, "closed")).changed
        assert await registry.resume(name)
    paused = {"why": "closed", "until": None}
    expected = [("ops", "a"), ("a", "new"), ("ops", "new")]
    assert await events(subscribed_jobs, "relay.destination.paused") == [(*each, paused) for each in expected]
    assert await events(subscribed_jobs, "relay.destination.resumed") == [(*each, {}) for each in expected]
    operation = {"actor": "ada", "verb": "pause", "why": "closed", "count": 0, "job_ids": []}
    assert (await events(subscribed_jobs, "relay.operation"))[0] == ("ops", "a", operation)


async def test_replacing_a_pause_emits_a_second_paused_event(
    open_database: Callable[..., Awaitable[Database]], subscribed_jobs: Jobs
) -> None:
    registry = Destinations(await open_database(), actor="ada")
    await registry.pause("a", "maintenance", for_s=60)
    await registry.pause("a", "incident")
    _, second = await events(subscribed_jobs, "relay.destination.paused")
    assert second == ("ops", "a", {"why": "incident", "until": None})


SINCE = "UPDATE outbox.destination SET failing_since = now() - interval '301 s' WHERE failing_since IS NOT NULL"


async def test_two_replicas_emit_only_one_failing_and_one_recovered_event(
    open_database: Callable[..., Awaitable[Database]], subscribed_jobs: Jobs
) -> None:
    connections = await open_database()
    one, two = Reporter(connections), Reporter(connections)
    await one.fails()
    await one.delivers()
    await subscribed_jobs.connection.execute(SINCE)
    await two.fails()
    assert await events(subscribed_jobs, "relay.destination.failing") == []
    await subscribed_jobs.connection.execute(SINCE)
    for replica in (one, two, one):
        await replica.fails()
    [(_, _, data)] = await events(subscribed_jobs, "relay.destination.failing")
    assert data["why"] == "answered 503"
    for replica in (one, two):
        await replica.delivers()
    assert await events(subscribed_jobs, "relay.destination.recovered") == [("ops", "a", {})]


async def test_failing_since_is_cleared_by_the_next_report_if_its_row_was_locked_at_delivery(
    open_database: Callable[..., Awaitable[Database]], subscribed_jobs: Jobs
) -> None:
    """Otherwise the next failure, however late, would look like the end of a long outage."""
    replica = Reporter(await open_database())
    await replica.fails()
    async with subscribed_jobs.connection.transaction():
        await subscribed_jobs.connection.execute("SELECT FROM outbox.destination WHERE name = 'a' FOR UPDATE")
        await replica.delivers()
    failing_since = "SELECT failing_since FROM outbox.destination WHERE name = 'a'"
    assert await subscribed_jobs.value(failing_since) is not None
    await replica.report()
    assert await subscribed_jobs.value(failing_since) is None


async def test_destination_is_paused_after_failing_for_pause_after_s(
    open_database: Callable[..., Awaitable[Database]], subscribed_jobs: Jobs
) -> None:
    connections = await open_database()
    replica, registry = Reporter(connections, pause_after_s=300.0), Destinations(connections)
    await replica.fails()
    await replica.fails()
    assert [each.name for each in await registry.registered() if each.paused] == []
    await subscribed_jobs.connection.execute(SINCE)
    for _ in range(2):
        await replica.fails()
    [(_, _, data)] = await events(subscribed_jobs, "relay.destination.paused")
    assert data["why"].startswith("no delivery since 20")
    assert data["why"].endswith("Z: answered 503")
    # Resuming the destination restarts the `pause_after_s` period.
    assert await registry.resume("a")
    await replica.fails()
    assert [each.name for each in await registry.registered() if each.paused] == []


@pytest.mark.parametrize(("topic", "is_failing"), [("relay.job.delayed", False), ("order.paid", True)])
async def test_unbuildable_relay_events_neither_fail_nor_pause_their_destination(
    open_database: Callable[..., Awaitable[Database]], subscribed_jobs: Jobs, topic: str, *, is_failing: bool
) -> None:
    replica = Reporter(await open_database(), pause_after_s=300.0)
    unbuildable = replace(FAILURE, error_class=ErrorClass.BODY, status=None)
    for id_ in (1, 2):
        replica.end(Settlement(replace(staged_job(id_, destination="a"), topic=topic), "dead", failure=unbuildable))
        await replica.report()
        await subscribed_jobs.connection.execute(SINCE)
    assert bool(await events(subscribed_jobs, "relay.destination.failing")) is is_failing
    assert bool(await events(subscribed_jobs, "relay.destination.paused")) is is_failing


async def test_entity_blocked_event_is_emitted_once_per_blocking_dead_job(store: Store, subscribed_jobs: Jobs) -> None:
    blocking, _ = await subscribed_jobs.add_many(2, "e1")
    await subscribed_jobs.add("e2")
    await store.settle([dead(job, blocks=True) for job in await claim(store)])

    async def report(blocked_after_s: float) -> list[dict[str, Any]]:
        destination = replace(webhook(), blocked_after_s=blocked_after_s)
        assert await report_blocked(store.database, [destination], ("", 0), limit=10) == ("", 0)
        return [data for _, _, data in await events(subscribed_jobs, "relay.entity.blocked")]

    assert await report(60.0) == []
    expected = [{"count": 1, "job_ids": [blocking]}]
    assert (await report(0.0), await report(0.0)) == (expected, expected)
    await subscribed_jobs.change(blocking, "finished_at = clock_timestamp()")
    assert await report(0.0) == expected * 2


@pytest.fixture(params=REFUSE)
async def rejecting_events(subscribed_jobs: Jobs, request: pytest.FixtureRequest) -> Any:
    """The `subscribed_jobs` fixture, with a constraint or trigger that rejects the insertion of events."""
    await subscribed_jobs.connection.execute(REFUSE[request.param])
    yield subscribed_jobs
    await subscribed_jobs.connection.execute(ACCEPT)


async def test_failed_event_insert_aborts_the_settle_and_the_retry_omits_the_event(
    open_database: Callable[..., Awaitable[Database]], rejecting_events: Jobs
) -> None:
    lost: list[str] = []
    store = Store(await open_database("losing", on_warning=lost.append), locked_by="losing", lease_s=60)
    id_ = await rejecting_events.add()
    [job] = await claim(store)
    gone = Settlement(job, "dead", pauses_destination=True, failure=FAILURE)
    with pytest.raises(CONFLICT_ERRORS):
        await store.settle([gone])
    assert (await rejecting_events.count("running"), lost) == (1, [])
    assert settled_ids(await store.settle([gone], wait_for_locks=False)) == {id_}
    assert {text.split()[3] for text in lost} == {"relay.job.dead", "relay.destination.paused", "relay.operation"}
    assert await rejecting_events.count("dead") == 1
