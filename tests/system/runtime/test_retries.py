"""How early tries (extra, uncounted retries) interact with `--until-idle` runs, Retry-After, expiry and shutdown.

tests/guarantees shows that early tries speed up recovery.
"""

import json
import re
import signal

import pytest

from tests.support.modes import modes
from tests.support.queries import counts, rows, until, value
from tests.support.receiver import accept, status
from tests.support.responders import never_respond
from tests.support.retries import insert_planned

INSERT = """INSERT INTO outbox.job (topic, destination, entity_key, payload)
            SELECT %s, 'shop', %s, '{}' FROM generate_series(1, %s)"""
PLAN = "SELECT status, attempts, planned_at FROM outbox.job ORDER BY id"


@pytest.fixture
def shop(installation, receiver):
    def configure(**settings):
        installation.configure({"shop": {"url": receiver.url(), **settings}}, defaults={"retry": {}})

    configure()
    return configure


async def insert_after_outage(connection, *, jobs):
    """Inserts retries that are due in an hour, except for the first, whose delivery shows the recovery."""
    first, *_ = await insert_planned(connection, jobs=jobs, status=503)
    await connection.execute("UPDATE outbox.job SET run_at = now() WHERE id = %s", [first])


async def run(installation):
    done = await installation.command("run", "--until-idle", "--json")
    assert done.code == 0, done.error
    return json.loads(done.output)


@pytest.mark.timed  # the run must become idle within the 0.95 s between two retries
@pytest.mark.usefixtures("shop")
async def test_until_idle_run_does_not_wait_for_early_retries_that_become_due_one_after_another(
    installation, connection, receiver
):
    receiver.responder = status(422)
    first, *_ = await insert_planned(connection, jobs=100, kind="rejected", failing_s=3_600)
    await connection.execute("UPDATE outbox.job SET run_at = now() + (id - %s) * interval '0.95 s'", [first])

    assert (await run(installation))["ended"] == "idle"

    assert 1 <= len(receiver.arrivals) < 100


async def test_until_idle_run_schedules_an_early_retry_for_the_next_run(shop, installation, connection, receiver):
    shop(retry={"base_s": 3_600, "early": True})
    receiver.responder = status(503)
    await connection.execute(INSERT, ["t", None, 1])
    assert (await run(installation))["failed"] == 1
    receiver.responder = accept
    await connection.execute("UPDATE outbox.job SET run_at = run_at - interval '1 min'")

    assert (await run(installation))["delivered"] == 1


@pytest.mark.long
async def test_until_idle_run_sends_waiting_retries_early_within_the_rate_limit(
    shop, installation, connection, receiver
):
    shop(rate_per_s=1.5, max_in_flight=1)
    await insert_after_outage(connection, jobs=4)

    summary = await run(installation)

    assert (summary["ended"], summary["delivered"]) == ("idle", 4)
    assert receiver.arrivals[-1].started - receiver.arrivals[0].started > 1.5


@pytest.mark.parametrize(
    ("retry", "delivered"), [({"base_s": 5}, 1), ({"early": False}, 1), ({"cap_s": 600, "early": True}, 3)]
)
async def test_custom_retry_delays_disable_early_tries_unless_retry_early_is_true(
    shop, installation, connection, retry, delivered
):
    shop(retry=retry)
    await insert_after_outage(connection, jobs=3)
    assert (await run(installation))["delivered"] == delivered


async def test_early_tries_respect_the_retry_after_header(shop, installation, connection, receiver):
    async def respond(arrival):
        return await (accept if len(receiver.arrivals) == 1 else status(429, Retry_After="600"))(arrival)

    shop(max_in_flight=1)
    receiver.responder = respond
    await insert_after_outage(connection, jobs=5)

    await run(installation)
    await connection.execute("UPDATE outbox.sample SET taken_at = '-infinity'")  # forces maintenance in the next run
    await run(installation)

    assert [each.status for each in receiver.arrivals] == [204, 429]


async def test_expired_job_gets_no_early_try(shop, installation, connection, receiver):
    shop(max_age_s=60)
    [expired, _, due] = await insert_planned(connection, jobs=3)
    await connection.execute("UPDATE outbox.job SET created_at = now() - interval '1 day' WHERE id = %s", [expired])
    await connection.execute("UPDATE outbox.job SET run_at = now() WHERE id = %s", [due])

    await run(installation)

    assert await counts(connection) == {"done": 2, "discarded": 1}
    assert len(receiver.arrivals) == 2


@pytest.mark.usefixtures("shop")
async def test_aborted_early_try_keeps_the_regular_retry_and_delays_the_job_past_deadline_s(
    installation, connection, receiver
):
    receiver.responder = never_respond
    await insert_planned(connection)
    await connection.execute("UPDATE outbox.job SET run_at = now()")
    before = await rows(connection, PLAN)
    replica = await installation.start()
    await receiver.wait_arrived(1)

    replica.signal(signal.SIGTERM)
    await replica.force_stop()
    await replica.ended()

    assert await rows(connection, PLAN) == before
    assert await value(
        connection, "SELECT run_at = not_before AND run_at > created_at + interval '15 s' FROM outbox.job"
    )


@pytest.mark.long
@pytest.mark.parametrize(("jobs", "ends"), [(1, "dead"), (4, "done")])
async def test_429s_do_not_exhaust_a_jobs_attempts_unless_it_is_the_only_throttled_job(
    shop, installation, connection, receiver, jobs, ends
):
    async def respond(arrival):
        requests = sum(each.sequence == arrival.sequence for each in receiver.arrivals)
        return await (status(429) if arrival.sequence > 1 and requests <= 2 else accept)(arrival)

    shop(retry={"max_attempts": 2, "base_s": 1, "cap_s": 1, "early": True})
    receiver.responder = respond
    await connection.execute(INSERT, ("t", None, 1 + jobs))
    await installation.start()

    await until(connection, "SELECT bool_and(finished_at IS NOT NULL) FROM outbox.job")

    assert await rows(connection, "SELECT DISTINCT status, attempts FROM outbox.job WHERE id > 1") == [(ends, 2)]


@pytest.mark.usefixtures("shop")
async def test_job_retry_command_runs_the_next_regular_retry_immediately(installation, connection, receiver):
    receiver.responder = status(500)
    [job] = await insert_planned(connection, attempts=11)
    await installation.succeed("job", "retry", str(job), "--yes")

    assert (await run(installation))["dead"] == 1


@modes("single", "sleeping", "run", without=["endpoint"])
@pytest.mark.parametrize("early", [True, False])
async def test_resume_now_command_sends_one_job_even_if_all_jobs_are_waiting_for_a_retry(
    mode, connection, receiver, early
):
    await mode.configure("shop", retry={"early": early})
    receiver.responder = status(422)
    await insert_planned(connection, jobs=3, kind="rejected", failing_s=3_000)
    before = await rows(connection, PLAN)
    replica = await mode.start()
    await (replica.ended() if mode.name == "run" else mode.wait_until_asleep())

    await mode.installation.succeed("resume", "--now", "shop")
    await mode.restart_if_run()

    await until(connection, "SELECT count(*) = 1 FROM outbox.attempt WHERE claim = 4")
    assert await rows(connection, PLAN) == before
    assert len(receiver.arrivals) == 1


@pytest.mark.parametrize(
    ("retry", "why"),
    [({}, None), ({"early": False}, "retry.early is false"), ({"cap_s": 60}, "the configuration sets retry.cap_s")],
)
async def test_status_command_explains_why_early_tries_are_off(shop, installation, retry, why):
    shop(retry=retry)
    await installation.succeed("sync")
    found = re.search(r"early tries +off, because ([^;\n]+)", (await installation.command("status", "shop")).output)
    assert (found and found[1]) == why
