"""Guarantee 9: automatic recovery.

A job that has been failing for up to 10 minutes arrives within 90 s after its receiver recovers, except in the cases
listed in docs/reference/retries.md. tests/system/runtime/test_retries.py tests those exceptions, and
tests/unit/engine/test_recoveries.py tests the time limits.
"""

from collections import Counter

from aiohttp import web

from tests.support import oracle
from tests.support.modes import Mode, modes
from tests.support.queries import Connection, rows, until
from tests.support.receiver import Arrival, Receiver, accept, status
from tests.support.retries import insert_planned

# Some modes are excluded: an idle endpoint waits for its next retry or a new job, and these jobs do not wake a sleeping
# database.


@modes("single", "endpoint")
async def test_one_successful_retry_makes_other_retries_due_although_some_jobs_always_fail(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    async def refuse_bad(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=500 if arrival.sequence in bad else 204)

    await mode.configure("shop")
    tenant = "shop" if mode.name == "endpoint" else None
    waiting = await insert_planned(connection, jobs=63, topic="order.paid", tenant=tenant)
    bad, good = waiting[:3], waiting[3:]
    receiver.responder = refuse_bad
    await connection.execute("UPDATE outbox.job SET run_at = now() WHERE id = %s", [good[0]])

    await mode.start()
    await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job WHERE id = ANY (%s)", good)

    assert sorted(each.sequence for each in receiver.arrivals if each.status == 204) == good


# Endpoints use probes instead of a circuit breaker; see tests/system/endpoints/test_health.py.
@modes("single", "several", without=["endpoint", "run"])
async def test_jobs_of_every_database_are_delivered_after_an_outage_opens_the_circuit_breaker(
    mode: Mode, receiver: Receiver
) -> None:
    await mode.configure("shop", max_in_flight=4, retry={"max_attempts": 100})
    receiver.responder = status(503)
    for database in mode.connections:
        committed = await mode.insert("shop", 30, entities=10, into=database)
    replica = await mode.start()
    assert "database" not in await replica.event("breaker_opened")

    receiver.responder = accept
    await mode.delivered()

    accepted = Counter(each.sequence for each in receiver.arrivals if each.status == 204)
    assert accepted == dict.fromkeys(committed, len(mode.connections))
    assert oracle.find_violations(oracle.from_arrivals(receiver.arrivals)) == []


# The `run` mode (--until-idle) leaves the early try to the next run; see tests/system/runtime/test_retries.py.
@modes("single", "endpoint", "sleeping", without=["run"])
async def test_single_failed_job_is_retried_and_delivered_before_its_backoff_ends(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    await mode.configure("shop", retry={"base_s": 3_600, "cap_s": 3_600})
    receiver.responder = status(422)
    await mode.insert("shop")
    await mode.start()
    await until(connection, "SELECT count(*) > 0 FROM outbox.attempt")

    receiver.responder = accept
    await mode.delivered()

    assert await rows(connection, "SELECT attempts, finished_at < planned_at FROM outbox.job") == [(2, True)]


@modes("endpoint", "sleeping", "run", without=["single", "several"])
async def test_delivering_a_new_job_brings_forward_the_retries_left_from_an_outage(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    await mode.configure("shop")
    await mode.installation.succeed("sync")
    tenant = "shop" if mode.name == "endpoint" else None
    waiting = await insert_planned(connection, jobs=5, topic="order.paid", tenant=tenant)
    await connection.execute("UPDATE outbox.destination SET failing_since = now() - interval '5 min'")
    await connection.execute("UPDATE outbox.endpoint SET failing_since = now() - interval '5 min'")
    new = await mode.insert("shop")

    await mode.start()
    await mode.delivered()

    assert [receiver.arrivals[0].sequence, *sorted(each.sequence for each in receiver.arrivals[1:])] == new + waiting
