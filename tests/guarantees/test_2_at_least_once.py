"""Guarantee 2: at-least-once delivery.

A job may arrive twice, but always with the same idempotency key. A crash repeats only the jobs that were in flight.
"""

import signal
from collections import Counter

from aiohttp import web

from tests.support import oracle
from tests.support.modes import Mode, modes
from tests.support.queries import Connection, rows, until
from tests.support.receiver import Arrival, Receiver, accept
from tests.support.responders import never_respond
from tests.support.retries import insert_planned

# An endpoint gets at most 4 concurrent requests until its first response.
SLOTS = 4


@modes("single", "endpoint", "run")
async def test_only_in_flight_jobs_are_sent_again_after_a_replica_is_killed(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    await mode.configure("shop", max_in_flight=SLOTS)
    receiver.responder = never_respond
    committed = await mode.insert("shop", 30, entities=10)
    killed = await mode.start("killed")
    in_flight = {arrival.sequence for arrival in await receiver.wait_arrived(SLOTS)}

    killed.signal(signal.SIGKILL)
    assert await killed.ended() == -signal.SIGKILL
    expired = await rows(connection, "UPDATE outbox.job SET locked_until = now() WHERE status = 'running' RETURNING id")
    assert {job for (job,) in expired} == in_flight
    receiver.responder = accept
    other = await mode.start("other")
    await mode.delivered()

    assert oracle.find_violations(oracle.from_arrivals(receiver.arrivals), committed) == []
    assert Counter(each.sequence for each in receiver.arrivals) == Counter([*committed, *in_flight])
    assert len({(each.sequence, each.key, each.body) for each in receiver.arrivals}) == len(committed)
    # The interrupted attempt counts toward max_attempts, and the log identifies the replica that held the job.
    charged = await rows(connection, "SELECT id FROM outbox.job WHERE attempts = 2 AND claims = 2")
    assert {job for (job,) in charged} == in_flight
    assert await rows(connection, "SELECT DISTINCT error_class FROM outbox.attempt") == [("lease_expired",)]
    await other.stop()
    reclaimed = {(each["job"], each["locked_by"].rpartition("-")[0]) for each in other.logged("job_reclaimed")}
    assert reclaimed == {(job, "killed") for job in in_flight}


@modes("single")
async def test_retries_have_the_same_idempotency_key_and_body(mode: Mode, receiver: Receiver) -> None:
    async def fail_twice(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=204 if arrival.headers["Relay-Attempt"] == "3" else 500)

    await mode.configure("shop")
    receiver.responder = fail_twice
    await mode.insert("shop", payload="[1]")

    await mode.start()
    await mode.delivered()

    assert [each.headers["Relay-Attempt"] for each in receiver.arrivals] == ["1", "2", "3"]
    assert len({(each.key, each.body, each.sequence) for each in receiver.arrivals}) == 1


# The test's job looks like a retry scheduled by an earlier release. Such a job gets an early try only when a replica
# starts, and only for a configured destination, so some modes are excluded.
@modes("single", without=["endpoint", "sleeping", "run"])
async def test_early_retry_interrupted_by_a_crash_is_repeated_with_the_same_idempotency_key(
    mode: Mode, connection: Connection, receiver: Receiver
) -> None:
    await mode.configure("shop")
    receiver.responder = never_respond
    await insert_planned(connection)
    await connection.execute("UPDATE outbox.job SET run_at = now()")
    killed = await mode.start("killed")
    await receiver.wait_arrived(1)

    await killed.kill()
    await connection.execute("UPDATE outbox.job SET locked_until = now()")
    receiver.responder = accept
    await mode.start("other")
    await until(connection, "SELECT count(*) = 1 FROM outbox.attempt WHERE error_class = 'lease_expired'")
    await mode.delivered()

    first, second = ((each.key, each.body, each.headers["Relay-Attempt"]) for each in receiver.arrivals)
    assert first == second
