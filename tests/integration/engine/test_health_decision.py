"""Which failures mark a destination as failing, in the database and in the log, when two replicas serve it.

A poison job fails in the same way before and after another job is delivered, so it does not indicate an outage.
"""

import logging
import time
from dataclasses import replace

import pytest

from relay.engine.fleet.state import build_state
from relay.engine.flow.breaker import FAILURES_TO_OPEN
from relay.model.delivery import AttemptError, BodyCheckError, ErrorClass
from relay.rules.outcomes.classify import classify_body_error
from tests.support.engine.jobs import FAILURE, claim, done, retry
from tests.support.engine.reporter import Reporter
from tests.support.engine.stage import job
from tests.support.log_records import relay_records
from tests.support.waiting import eventually

TIMES = (
    ("attempt", "failed_at"),
    ("last_delivery", "sent_at"),
    ("destination", "failing_since"),
    ("job", "created_at"),
)


def failed_check(fault=BodyCheckError.MISMATCH, body=b'{"errors": [{"message": "email is invalid"}]}', status=200):
    return AttemptError(
        ErrorClass.STATUS, classify_body_error(status, fault).detail, 0.1, status, body, effective_status=200
    )


def failure_of(cause):
    if isinstance(cause, AttemptError):
        return cause
    return replace(FAILURE, status=cause) if isinstance(cause, int) else AttemptError(cause, "it failed", 0.1)


class TwoReplicaScenario:
    def __init__(self, store, jobs, caplog):
        self.store, self.jobs, self.caplog = store, jobs, caplog
        self.one, self.two = (Reporter(store.database, pause_after_s=3_000) for _ in range(2))

    async def fail(self, status, *ids):
        """Makes the jobs `ids`, or one new job, fail on the first replica. Returns the last id."""
        for id_ in ids or [await self.jobs.add()]:
            await self.jobs.change(id_, "run_at = now()")
            [claimed] = await claim(self.store)
            failed = replace(retry(claimed, 86_400), failure=failure_of(status))
            self.one.end(failed)
            await self.store.settle([failed])
        await self.one.report()
        return id_

    async def wait(self, seconds):
        for table, column in TIMES:
            older = f"UPDATE outbox.{table} SET {column} = {column} - %s * interval '1 s'"  # noqa: S608
            await self.jobs.connection.execute(older, [seconds])

    async def bad_jobs(self, status, count):
        """Creates `count` poison jobs, which fail on the first replica before the second delivers another job."""
        ids = [await self.fail(status) for _ in range(count)]
        await self.wait(30)
        await self.two.delivers()
        await self.one.report()
        self.caplog.clear()
        return ids

    async def state(self):
        return await self.jobs.value(
            "SELECT CASE WHEN paused_at IS NOT NULL THEN 'paused' WHEN failing THEN 'event'"
            " WHEN failing_since IS NOT NULL THEN 'failing' ELSE 'ok' END FROM outbox.destination"
        )

    def log(self):
        return [each.getMessage().removeprefix("destination_") for each in relay_records(self.caplog)]

    def breaker(self):
        """Returns whether the first replica reports a tripped breaker in its metrics and in its heartbeat."""
        queue = self.one.queue
        return queue.slot_usage().breaker_state != "closed", build_state(
            queue, "", time.monotonic(), time.time()
        ).breaker != "closed"


@pytest.fixture
async def scenario(store, jobs, caplog):
    caplog.set_level(logging.INFO, "relay")
    await jobs.connection.execute("INSERT INTO outbox.destination (name) VALUES ('a')")
    made = TwoReplicaScenario(store, jobs, caplog)
    await made.two.delivers()
    await made.wait(900)
    return made


@pytest.mark.parametrize(("status", "count"), [(422, 1), (422, 6), (500, 1), (failed_check(status=409), 2)])
async def test_poison_jobs_alone_do_not_mark_an_otherwise_idle_destination_as_failing(scenario, status, count):
    bad = await scenario.bad_jobs(status, count)
    for _ in range(3):
        await scenario.wait(3_600)
        await scenario.fail(status, *bad)
    assert (await scenario.state(), scenario.log()) == ("ok", [])


async def test_http_400_for_a_new_job_counts_as_an_outage_even_if_poison_jobs_also_get_400(scenario):
    bad = await scenario.bad_jobs(400, 6)
    await scenario.wait(60)
    new = await scenario.fail(400)
    await scenario.wait(300)
    await scenario.fail(400, new, *bad)
    assert (await scenario.state(), scenario.log()) == ("event", ["failing"])


async def test_poison_job_failing_with_a_different_status_marks_the_destination_as_failing(scenario):
    bad = await scenario.bad_jobs(422, 1)
    await scenario.wait(60)
    await scenario.fail(503, *bad)
    assert (await scenario.state(), scenario.log()) == ("failing", ["failing"])


async def test_recurring_outage_is_detected_when_the_first_new_job_fails(scenario):
    await scenario.bad_jobs(503, 2)
    await scenario.wait(30)
    await scenario.fail(503)
    assert await scenario.state() == "failing"


@pytest.mark.parametrize("status", [503, failed_check()])
async def test_recurring_outage_without_new_jobs_is_detected_after_failing_after_s(scenario, status):
    first, second = await scenario.bad_jobs(status, 2)
    await scenario.wait(30)
    await scenario.fail(status, first)
    await scenario.fail(status, second)
    assert await scenario.state() == "ok"
    await scenario.wait(300)
    scenario.one = Reporter(scenario.store.database)  # a new process has no in-memory state
    await scenario.fail(status, first)
    assert (await scenario.state(), scenario.log()) == ("event", ["failing"])


@pytest.mark.parametrize("rejected_earlier", [0, 1])
async def test_destination_is_paused_if_one_new_job_keeps_failing_the_success_when_check(scenario, rejected_earlier):
    await scenario.bad_jobs(failed_check(), rejected_earlier)
    await scenario.wait(60)
    new = await scenario.fail(failed_check())
    await scenario.wait(3_000)
    await scenario.fail(failed_check(), new)
    assert await scenario.state() == "paused"


@pytest.mark.parametrize("fault", [ErrorClass.DNS, ErrorClass.CONNECT, ErrorClass.TLS, ErrorClass.EGRESS])
async def test_unreachable_receiver_counts_as_failing_despite_a_delivery_between_failures(scenario, fault):
    waiting = await scenario.bad_jobs(fault, 1)
    await scenario.wait(30)
    await scenario.fail(fault, *waiting)
    assert (await scenario.state(), scenario.log()) == ("failing", ["failing"])


@pytest.mark.parametrize(
    ("status", "new", "run_at", "state"),
    [
        (503, 0, None, "ok"),
        (503, 1, None, "ok"),
        (503, 2, "2999-01-01", "ok"),
        (503, 2, None, "event"),
        (422, 2, None, "ok"),
        (failed_check(), 2, None, "ok"),
        (failed_check(status=404), 2, None, "ok"),
        (failed_check(BodyCheckError.NOT_JSON, b"invalid email"), 2, None, "ok"),
        (failed_check(BodyCheckError.NOT_TEXT, b"\x08\x96\x01"), 2, None, "ok"),
        (failed_check(BodyCheckError.ENCODING, b"\x1b\x03"), 2, None, "ok"),
        (failed_check(BodyCheckError.EMPTY, b""), 2, None, "ok"),
        (failed_check(BodyCheckError.INCOMPLETE, b"{"), 2, None, "event"),
        (failed_check(BodyCheckError.TIMED_OUT, b"{"), 2, None, "event"),
        (failed_check(BodyCheckError.NOT_JSON, b"<html>Maintenance</html>"), 2, None, "event"),
        (failed_check(BodyCheckError.MISMATCH, b"<html>Maintenance</html>"), 2, None, "event"),
    ],
)
async def test_two_new_jobs_blocked_by_a_poison_job_can_mark_the_destination_as_failing(
    scenario, status, new, run_at, state
):
    bad = await scenario.fail(status, await scenario.jobs.add("order-1"))
    followers = await scenario.jobs.add_many(2, "order-1", run_at=run_at)
    await scenario.wait(30)
    await scenario.two.delivers()
    await scenario.wait(60)
    for number, each in enumerate(reversed(followers)):
        await scenario.jobs.change(each, "status = 'blocked'" + ", created_at = now()" * (number < new))
    await scenario.fail(status, bad)
    assert await scenario.state() == "ok"
    await scenario.wait(300)
    await scenario.fail(status, bad)
    assert await scenario.state() == state


async def test_deliveries_from_another_database_do_not_mask_an_outage(scenario):
    failing = await scenario.fail(500)
    await scenario.wait(300)
    scenario.one.end(done(replace(job(9, destination="a"), database_name="south")))
    await scenario.fail(500, failing)
    assert (await scenario.state(), scenario.log()) == ("event", ["failing"])


async def test_last_delivery_timestamp_in_the_future_does_not_mask_an_outage(scenario):
    await scenario.wait(-7_200)
    await scenario.fail(503)
    assert await scenario.state() == "failing"


async def test_failure_that_precedes_the_last_delivery_is_ignored_when_reported_late(scenario):
    scenario.one.queue.failure_detector.record(retry(job(1, destination="a")), time.monotonic() - 60)
    await scenario.two.delivers()
    await scenario.one.report()
    assert await scenario.state() == "ok"


async def test_single_failure_followed_by_a_delivery_is_not_logged(scenario):
    await scenario.fail(500)
    await scenario.one.delivers()
    assert (await scenario.state(), scenario.log()) == ("ok", [])


async def test_first_failure_is_logged_if_nothing_was_ever_delivered(scenario):
    await scenario.jobs.connection.execute("DELETE FROM outbox.last_delivery")
    await scenario.fail(401)
    assert scenario.log() == ["failing"]


async def test_destination_is_logged_as_failing_once_first_attempts_fail_for_a_minute(scenario):
    await scenario.fail(401)
    await scenario.wait(90)
    await scenario.fail(401)
    assert scenario.log() == ["failing"]


async def wait_until_peer_delivery_is_seen(scenario):
    """Delivers jobs on the second replica until the first replica sees that the destination has recovered.

    This may take several deliveries, because the replicas' clocks agree only to within the duration of a statement.
    """

    async def has_seen_delivery():
        await scenario.two.delivers()
        await scenario.one.report()
        return scenario.one.queue.failure_detector.has_recovered

    await eventually(has_seen_delivery)


async def test_open_breaker_is_not_reported_after_a_peer_delivers_until_the_next_local_failure(scenario):
    await scenario.fail(502, *[await scenario.fail(502)] * FAILURES_TO_OPEN)
    assert scenario.breaker() == (True, True)
    await wait_until_peer_delivery_is_seen(scenario)
    assert (scenario.breaker(), scenario.log()) == ((False, False), ["failing", "recovered"])
    await scenario.fail(502)
    await wait_until_peer_delivery_is_seen(scenario)
    assert scenario.breaker() == (True, True)


async def test_replica_logs_the_destination_as_failing_once_if_only_its_peer_can_deliver(scenario):
    for _ in range(6):
        scenario.one.end(retry(job(1, destination="a")))
        scenario.one.queue.failure_detector.record_fleet_delivery(time.monotonic())
        await scenario.two.delivers()
        await scenario.one.report()
    assert scenario.log() == ["failing"]
