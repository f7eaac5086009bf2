"""Where early tries end: in a run, at a Retry-After, an expiry or a stop. tests/promises shows that they recover."""

import json
import signal

import pytest

from tests.support.answers import never
from tests.support.receiver import accept, status
from tests.support.retries import insert_waiting
from tests.support.table import counts, rows, until, value

INSERT = """INSERT INTO outbox.job (topic, destination, entity_key, payload)
            SELECT %s, 'shop', %s, '{}' FROM generate_series(1, %s)"""


@pytest.fixture
def shop(installation, receiver):
    def configure(**settings):
        installation.configure({"shop": {"url": receiver.url(), **settings}}, defaults={"retry": {}})

    configure()
    return configure


async def run(installation):
    done = await installation.command("run", "--until-idle", "--json")
    assert done.code == 0, done.error
    return json.loads(done.output)


@pytest.mark.usefixtures("shop")
async def test_a_run_makes_one_timed_try_and_ends(installation, connection, receiver):
    receiver.answer = status(503)
    await insert_waiting(connection, jobs=5, status=503)

    assert (await run(installation))["ended"] == "idle"

    assert len(receiver.arrivals) == 1
    assert await rows(connection, "SELECT DISTINCT status, attempts FROM outbox.job") == [("pending", 3)]


async def test_a_run_follows_its_evidence_at_the_configured_rate(shop, installation, connection, receiver):
    shop(rate_per_s=1.5, max_in_flight=1)
    await insert_waiting(connection, jobs=4, status=503)

    summary = await run(installation)

    assert (summary["ended"], summary["delivered"]) == ("idle", 4)
    assert receiver.arrivals[-1].started - receiver.arrivals[0].started > 1.5


@pytest.mark.parametrize(
    ("retry", "delivered"), [({"base_s": 5}, 0), ({"early": False}, 0), ({"cap_s": 600, "early": True}, 3)]
)
async def test_own_delays_are_kept_unless_the_setting_says_otherwise(shop, installation, connection, retry, delivered):
    shop(retry=retry)
    await insert_waiting(connection, jobs=3, status=503)
    assert (await run(installation))["delivered"] == delivered


async def test_no_early_try_passes_a_retry_after(shop, installation, connection, receiver):
    async def answer(arrival):
        return await (accept if len(receiver.arrivals) == 1 else status(429, Retry_After="600"))(arrival)

    shop(max_in_flight=1)
    receiver.answer = answer
    await insert_waiting(connection, jobs=5, status=503)

    await run(installation)
    await connection.execute("UPDATE outbox.sample SET taken_at = '-infinity'")  # the next run wakes for maintenance
    await run(installation)

    assert [each.status for each in receiver.arrivals] == [204, 429]


async def test_an_expired_job_is_not_sent(shop, installation, connection, receiver):
    shop(max_age_s=60)
    [expired, _] = await insert_waiting(connection, jobs=2, status=503)
    await connection.execute("UPDATE outbox.job SET created_at = now() - interval '1 day' WHERE id = %s", [expired])
    await connection.execute(INSERT, ("t", None, 1))

    await run(installation)

    assert await counts(connection) == {"done": 2, "discarded": 1}
    assert len(receiver.arrivals) == 2


@pytest.mark.usefixtures("shop")
async def test_an_early_try_that_is_cut_off_leaves_a_failure_and_the_plan(installation, connection, receiver):
    receiver.answer = never
    await insert_waiting(connection, status=503)
    before = await rows(connection, "SELECT status, attempts, run_at FROM outbox.job")
    replica = await installation.start()
    await receiver.wait_arrived(1)

    replica.signal(signal.SIGTERM)
    await replica.cut_off()
    await replica.ended()

    assert await rows(connection, "SELECT status, attempts, run_at FROM outbox.job") == before
    assert await value(connection, "SELECT error_class FROM outbox.attempt WHERE claim = 4") == "read"


async def test_a_job_outlives_more_refusals_than_it_has_attempts(shop, installation, connection, receiver):
    async def answer(arrival):
        refusals = sum(each.status == 429 for each in receiver.arrivals)
        return await (status(429) if arrival.headers["Relay-Topic"] == "refused" and refusals < 5 else accept)(arrival)

    shop(retry={"max_attempts": 2, "base_s": 0.2, "early": True})
    receiver.answer = answer
    await connection.execute(INSERT, ("t", "order-1", 1))
    await connection.execute(INSERT, ("refused", "order-1", 1))
    await installation.start()

    await until(connection, "SELECT bool_and(finished_at IS NOT NULL) FROM outbox.job")

    assert await rows(connection, "SELECT status, attempts FROM outbox.job ORDER BY id") == [("done", 1), ("done", 2)]
