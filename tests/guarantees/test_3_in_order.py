"""Guarantee 3: per-entity ordering.

Jobs with the same destination and entity key arrive in order, provided that producers lock the entity before they
insert. tests/system/order tests the edge cases of the lane protocol.
"""

import asyncio
import random
from collections import Counter

import pytest
from aiohttp import web
from psycopg import AsyncConnection

from tests.support import oracle
from tests.support.engine.gate import Gate
from tests.support.engine.jobs import Jobs
from tests.support.engine.lane import deliver
from tests.support.engine.store import Store
from tests.support.modes import Mode, modes
from tests.support.queries import Connection, value
from tests.support.receiver import Arrival, Receiver
from tests.support.retries import stage_recovery

JOBS, ENTITIES = 480, 24
ENQUEUE = "SELECT outbox.enqueue_ordered('t', 'e', '{}', 'a')"


@modes("single", "endpoint", "several", "run")
async def test_two_replicas_preserve_per_entity_order_through_retries(mode: Mode, receiver: Receiver) -> None:
    rng = random.Random(7)
    # An endpoint gets at most 4 concurrent requests until its first response.
    slots = 4 if mode.name == "endpoint" else 8

    async def sometimes_fail(arrival: Arrival) -> web.StreamResponse:
        # Wait for more requests than one replica can send, so that both replicas take part even if one starts late.
        await receiver.wait_arrived(2 * slots)
        # Simulate the receiver's processing time.
        await asyncio.sleep(rng.uniform(0, 0.01))
        fails = arrival.sequence % 9 == 0 and arrival.headers["Relay-Attempt"] == "1"
        return web.Response(status=500 if fails else 204)

    await mode.configure("shop", max_in_flight=slots)
    receiver.responder = sometimes_fail
    # Every database gets the same job ids and entity keys.
    for database in mode.connections:
        committed = await mode.insert("shop", JOBS, entities=ENTITIES, into=database)

    replicas = await asyncio.gather(mode.start("one"), mode.start("two"))
    await mode.delivered()

    requests, databases = oracle.from_arrivals(receiver.arrivals), len(mode.connections)
    assert oracle.find_violations(requests, committed) == []
    assert oracle.duplicates(requests) == []
    assert Counter(each.status for each in receiver.arrivals) == {204: databases * JOBS, 500: databases * (JOBS // 9)}
    assert [await replica.stop() for replica in replicas] == [0, 0]


@modes("single", "endpoint")
@pytest.mark.parametrize("notify", [True, False], ids=["notify", "poll"])
async def test_jobs_arrive_in_order_with_far_more_destinations_than_connections(
    mode: Mode, connection: Connection, receiver: Receiver, *, notify: bool
) -> None:
    names = [f"shop-{number}" for number in range(60)]
    await mode.configure(*names, groups={"replica": {"connection_budget": 8, "notify": notify}})
    await mode.start()

    async with connection.transaction():
        paths = {job: f"/{name}" for name in names for job in await mode.insert(name, 6, entities=2)}
    await mode.restart_if_run()
    await mode.delivered()

    assert oracle.find_violations(oracle.from_arrivals(receiver.arrivals), paths) == []
    assert sorted((each.sequence, each.path) for each in receiver.arrivals) == sorted(paths.items())


async def test_enqueue_ordered_assigns_ids_and_delivers_in_commit_order(
    store: Store, jobs: Jobs, database: str
) -> None:
    async with (
        await AsyncConnection.connect(database) as slow,
        await AsyncConnection.connect(database, application_name="quick", autocommit=True) as quick,
    ):
        first = await value(slow, ENQUEUE)
        second = asyncio.create_task(value(quick, ENQUEUE))
        await Gate(jobs.connection).stopped("quick")
        # The second job has no id yet, so it cannot overtake the first job.
        assert await deliver(store) == []
        await slow.commit()
        assert first < await second
    assert await deliver(store) == [first, await second]


@modes("single", "endpoint")
async def test_early_retry_does_not_overtake_an_earlier_job_of_the_same_entity(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    await mode.configure("shop")
    waiting = await mode.insert("shop", 10, entities=10)
    # Simulate a job that failed before an earlier job of its entity was committed. The earlier job is not due yet.
    [scheduled, behind] = await mode.insert("shop", 2, entity_key="late")
    await connection.execute("UPDATE outbox.job SET run_at = now() + interval '1 day' WHERE id = %s", [scheduled])
    await stage_recovery(connection, [*waiting, behind])
    committed = waiting + await mode.insert("shop", 20, entities=10)

    await mode.start()
    await receiver.wait_for(len(committed))

    assert oracle.find_violations(oracle.from_arrivals(receiver.arrivals), committed) == []
    assert await value(connection, "SELECT claims FROM outbox.job WHERE id = %s", behind) == 3
