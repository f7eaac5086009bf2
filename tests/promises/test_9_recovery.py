"""9. Recovery needs no operator.

When a configured destination that was down for up to ten minutes works again, delivery resumes within 90 s, with the
exceptions of docs/reference/early-tries.md. tests/system/runtime/test_early_tries.py has those, and
tests/unit/engine/test_recoveries.py has the times.
"""

import asyncio
from collections import Counter

import pytest
from aiohttp import web

from tests.support import oracle
from tests.support.installation import Installation
from tests.support.modes import Mode, modes
from tests.support.receiver import Arrival, Receiver, accept, status
from tests.support.retries import insert_waiting
from tests.support.table import Connection, until


# Endpoints get no timed tries, and no sleeping database is woken for one.
@modes("single", without=["endpoint", "sleeping", "run"])
async def test_a_timed_try_ends_an_outage_in_which_every_entity_waits_for_an_hour(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    await mode.configure("shop")
    committed = []
    for lane in (f"order-{number}" for number in range(30)):
        committed += await insert_waiting(connection, status=401, lane=lane)
        committed += await mode.insert("shop", 2, entity_key=lane)

    await asyncio.gather(mode.start("one"), mode.start("two"))
    await mode.delivered()

    assert oracle.faults(oracle.seen(receiver.arrivals), committed) == []
    assert len(receiver.arrivals) == len(committed)


@modes("single", "endpoint")
async def test_one_retry_that_succeeds_brings_the_others_past_bad_jobs(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    async def refuse_bad(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=500 if arrival.sequence in bad else 204)

    await mode.configure("shop")
    tenant = "shop" if mode.name == "endpoint" else None
    waiting = await insert_waiting(connection, jobs=63, topic="order.paid", tenant=tenant)
    bad, good = waiting[:3], waiting[3:]
    receiver.answer = refuse_bad
    await connection.execute("UPDATE outbox.job SET run_at = now() WHERE id = %s", [good[0]])

    await mode.start()
    await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job WHERE id = ANY (%s)", good)

    assert sorted(each.sequence for each in receiver.arrivals if each.status == 204) == good


# An endpoint has probes in place of a breaker (tests/system/endpoints/test_health.py).
@modes("single", "several", without=["endpoint", "run"])
async def test_an_open_breaker_closes_and_the_jobs_of_every_database_arrive(mode: Mode, receiver: Receiver) -> None:
    await mode.configure("shop", max_in_flight=4, retry={"max_attempts": 100})
    receiver.answer = status(503)
    for database in mode.connections:
        committed = await mode.insert("shop", 30, entities=10, into=database)
    replica = await mode.start()
    assert "database" not in await replica.event("breaker_opened")

    receiver.answer = accept
    await mode.delivered()

    accepted = Counter(each.sequence for each in receiver.arrivals if each.status == 204)
    assert accepted == dict.fromkeys(committed, len(mode.connections))
    assert oracle.faults(oracle.seen(receiver.arrivals)) == []


@pytest.mark.parametrize("answer", [500, 504])
async def test_a_single_job_is_tried_past_the_bad_jobs_that_have_met_the_same_outage(
    installation: Installation, connection: Connection, receiver: Receiver, answer: int
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    healthy = await insert_waiting(connection, status=answer)
    await insert_waiting(connection, jobs=50, status=answer)
    await connection.execute("UPDATE outbox.attempt SET status = 422 WHERE attempt < 3 AND job_id <> %s", healthy)

    await installation.succeed("run", "--until-idle")

    assert [each.sequence for each in receiver.arrivals[:1]] == healthy
