"""Guarantee 4: failure isolation. A failing destination or entity does not delay other destinations or entities."""

import asyncio
from collections import Counter

from aiohttp import web

from relay.engine.flow.fair_slots import SLOW_S
from tests.support import oracle
from tests.support.installation import NO_EARLY_TRIES, Installation
from tests.support.modes import Mode, modes
from tests.support.queries import Connection, counts, rows, until, value
from tests.support.receiver import Arrival, Receiver
from tests.support.responders import ResponseBarrier

DONE = "SELECT count(*) = %s FROM outbox.job WHERE status = 'done'"


@modes("single", "endpoint")
async def test_hanging_receiver_does_not_block_delivery_to_other_destinations(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    others = [f"other-{number}" for number in range(19)]
    await mode.configure("hanging", *others, max_in_flight=4)
    receiver.responder = hold = ResponseBarrier(lambda arrival: arrival.path == "/hanging")
    await mode.insert("hanging", 200, entities=200)
    await mode.start()
    await receiver.wait_arrived(4)

    healthy = [job for name in others for job in await mode.insert(name, 40, entities=10)]
    await until(connection, DONE, len(healthy))

    assert oracle.find_violations(oracle.from_arrivals(receiver.arrivals), healthy) == []
    assert len(receiver.arrivals) == len(healthy) + 4
    assert await counts(connection) == {"done": len(healthy), "running": 4, "pending": 196}
    assert await value(connection, "SELECT count(*) FROM outbox.job WHERE status <> 'done' AND attempts > 0") == 4
    hold.release()
    await mode.delivered()


async def test_hanging_destinations_cannot_use_up_the_connection_budget_and_are_reported(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    insert = "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', %s, '{}' FROM generate_series(1, %s)"
    receiver.responder = hold = ResponseBarrier(lambda arrival: arrival.path == "/hangs")
    hanging = {f"hangs-{number}": {"url": receiver.url("/hangs")} for number in range(20)}
    installation.heartbeat_s = 0.5
    installation.configure({"shop": {"url": receiver.url()}, **hanging}, replica={"connection_budget": 16})
    await installation.succeed("sync")
    await connection.execute(insert, ("shop", 1))
    await installation.start()
    await until(connection, DONE, 1)
    for name in hanging:
        await connection.execute(insert, (name, 20))
    await receiver.wait_arrived(1 + 14)

    await connection.execute(insert, ("shop", 50))
    await until(connection, DONE, 51)

    assert Counter(each.path for each in receiver.arrivals) == {"/hook": 51, "/hangs": 14}
    waits = "SELECT count(*) = 20 FROM outbox.replica, jsonb_each(state) WHERE key <> 'shop' AND value ? 'short_of'"
    await until(connection, waits)
    job = await value(connection, "SELECT max(id) FROM outbox.job WHERE status = 'pending'")
    for command in (("status",), ("job", "show", str(job))):
        assert "slowed by connection_budget" in (await installation.command(*command)).output
    hold.release()
    await until(connection, DONE, 51 + 20 * 20)
    assert await rows(connection, "SELECT DISTINCT attempts FROM outbox.job") == [(1,)]


# In the `run` mode (--until-idle), the relay would exit between the two rounds of jobs.
@modes("single", "endpoint", without=["run"])
async def test_slow_receivers_get_at_most_three_quarters_of_the_connection_slots(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    slots, slow = 16, [f"slow-{number}" for number in range(14)]
    # Endpoints may use only half of the connection budget.
    budget = 2 * slots if mode.name == "endpoint" else slots
    await mode.configure("healthy", *slow, groups={"replica": {"connection_budget": budget}})
    await mode.installation.succeed("sync")
    await mode.start()
    # First round: the replica learns that these receivers are slow. Each gets only one job, so that all requests are
    # sent immediately.
    receiver.responder = first_round = ResponseBarrier()
    for number, name in enumerate(slow, start=1):
        await mode.insert(name)
        await receiver.wait_arrived(number)
    asyncio.get_running_loop().call_later(1.1 * SLOW_S, first_round.release)
    await mode.delivered()

    receiver.responder = second_round = ResponseBarrier(lambda arrival: arrival.path != "/healthy")
    for name in slow:
        await mode.insert(name, 10)
    await receiver.wait_arrived(len(slow) + slots * 3 // 4)
    await mode.insert("healthy", 20)

    await receiver.wait_for(len(slow) + 20)
    assert sum(each.ended is None for each in receiver.arrivals) == slots * 3 // 4
    second_round.release()
    await until(connection, "SELECT bool_and(status = 'done' AND attempts = 1) FROM outbox.job")


@modes("single")
async def test_entity_waiting_for_a_retry_does_not_block_other_entities(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    async def refuse_one(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=500 if arrival.headers["Relay-Entity-Key"] == "refused" else 204)

    await mode.configure("shop", retry={"base_s": 3_600, "cap_s": 3_600, **NO_EARLY_TRIES})
    receiver.responder = refuse_one
    [refused, _] = await mode.insert("shop", 2, entity_key="refused")
    await mode.start()
    await until(connection, "SELECT EXISTS (SELECT FROM outbox.attempt)")

    others = await mode.insert("shop", 2, entity_key="other")
    await mode.restart_if_run()
    await until(connection, DONE, len(others))

    assert [each.sequence for each in receiver.arrivals] == [refused, *others]


# The `endpoint` mode is excluded because an endpoint gets at most 4 concurrent requests until its first response.
@modes("single", without=["endpoint"])
async def test_different_entities_and_unordered_jobs_are_delivered_concurrently(mode: Mode, receiver: Receiver) -> None:
    await mode.configure("shop", max_in_flight=32)
    receiver.responder = hold = ResponseBarrier()
    await mode.insert("shop", 20, entities=10)
    await mode.insert("shop", 10)

    await mode.start()

    lanes = Counter(each.headers.get("Relay-Entity-Key") for each in await receiver.wait_arrived(20))
    assert lanes == {None: 10, **{f"entity-{number}": 1 for number in range(10)}}
    hold.release()
    await mode.delivered()
