"""Guarantee 3: per-entity ordering.

Jobs with the same destination and entity key arrive in commit order if their transactions write the same row.
tests/integration/schema/test_commit_order.py tests the check that ensures this, and tests/system/order tests the edge
cases of the lane protocol.
"""

import asyncio
import contextlib
import itertools
import json
import random
from collections import Counter

import pytest
from aiohttp import web
from psycopg import AsyncConnection

from tests.support import oracle
from tests.support.databases import connected
from tests.support.engine.gate import Gate
from tests.support.engine.jobs import Jobs
from tests.support.engine.lane import deliver
from tests.support.engine.store import Store
from tests.support.modes import Mode, modes
from tests.support.queries import Connection, column, rows, value
from tests.support.receiver import Arrival, Receiver
from tests.support.retries import stage_recovery

JOBS, ENTITIES = 480, 24
ENQUEUE = "SELECT outbox.enqueue_ordered('t', 'e', '{}', 'a')"


ORDERS = "CREATE TABLE orders AS SELECT n::text AS id, '{}'::text[] AS events FROM generate_series(1, 3) n"
# The row lock makes `events` list an order's events in commit order.
CHANGE = "UPDATE orders SET events = events || %s::text[] WHERE id = %s"


@pytest.fixture
async def _orders(connection: Connection):
    await connection.execute(ORDERS)
    yield
    await connection.execute("DROP TABLE orders")


async def write_randomly(mode: Mode, dsn: str, seed: str) -> list[int]:
    """Runs transactions whose INSERTs and UPDATEs are in random order. Returns the ids that committed INSERTs got."""
    rng, returned = random.Random(seed), []

    async def run(connection: Connection, name: str) -> list[int]:
        ids, orders = [], sorted(rng.sample("123", rng.randint(1, 2)))
        events = {order: [f"{name}-{order}-{n}" for n in range(rng.randint(1, 2))] for order in orders}
        # Rows are locked in id order, so that the writers cannot deadlock.
        steps = [orders, *([(order, event) for event in events[order]] for order in orders), ["SET CONSTRAINTS"]]
        for queue in rng.sample([each for each in steps for _ in each], sum(map(len, steps))):
            await asyncio.sleep(rng.uniform(0, 0.002))
            match queue.pop(0):
                case (order, event):
                    async with connection.transaction() if rng.random() < 0.3 else contextlib.nullcontext():
                        ids += await mode.insert("shop", into=connection, entity_key=order, payload=json.dumps(event))
                case "SET CONSTRAINTS":
                    await connection.execute(f"SET CONSTRAINTS ALL {rng.choice(['IMMEDIATE', 'DEFERRED'])}".encode())
                case order:
                    await connection.execute(CHANGE, [events[order], order])
        return ids

    async with connected(dsn) as connection:
        for number in range(15):
            async with connection.transaction(force_rollback=(rolls_back := rng.random() < 0.1)):
                ids = await run(connection, f"{seed}-{number}")
            returned += [] if rolls_back else ids
    return returned


@modes("single", "endpoint")
@pytest.mark.usefixtures("_orders")
@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.long)])
async def test_events_arrive_in_commit_order_wherever_the_insert_is(
    mode: Mode, connection: Connection, database: str, receiver: Receiver, seed: int
) -> None:
    async def sometimes_fail(arrival: Arrival) -> web.StreamResponse:
        fails = random.Random(arrival.body).random() < 0.1 and arrival.headers["Relay-Attempt"] == "1"
        return web.Response(status=500 if fails else 204)

    await mode.configure("shop")
    receiver.responder = sometimes_fail
    await asyncio.gather(mode.start("one"), mode.start("two"))

    returned = await asyncio.gather(*(write_randomly(mode, database, f"{seed}.{writer}") for writer in range(4)))
    await mode.restart_if_run()
    await mode.delivered()

    for order, events in await rows(connection, "SELECT id, events FROM orders"):
        accepted = [each for each in receiver.arrivals if each.status == 204 and json.loads(each.body) in events]
        assert [json.loads(each.body) for each in accepted] == events, order
        assert [each.sequence for each in accepted] == sorted(each.sequence for each in accepted)
    assert {*itertools.chain(*returned)} == {*await column(connection, "SELECT id FROM outbox.job")}
    # Otherwise, no transaction was overtaken, and the run has shown nothing.
    assert await value(connection, "SELECT count(relay_sequence) FROM outbox.job")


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
