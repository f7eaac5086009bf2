"""The commands in the job, dead letter and replay guides work as documented, with default settings."""

import pytest

from tests.support.queries import rows
from tests.support.receiver import accept
from tests.system.docs.operator_session import create_session, reject_negative

JOBS = "docs/operate/jobs.md"
DEAD = "docs/operate/dead-letters.md"
REPLAY = "docs/operate/replay.md"


@pytest.fixture
async def it(installation, connection, receiver):
    found = await create_session(installation, connection, receiver)
    receiver.responder = reject_negative(422)
    await found.start()
    return found


async def test_documented_commands_find_a_failing_job_pause_delivery_and_retry_the_job(it):
    await it.fail(await it.insert("order-42", -1))
    listed, shown = await it.follow(JOBS, "find")
    assert ("4711" in listed, "422 Unprocessable" in shown) == (True, True)
    await it.follow(JOBS, "pause")
    assert await rows(it.connection, "SELECT verb FROM outbox.operation ORDER BY id DESC LIMIT 2") == [
        ("resume",),
        ("pause",),
    ]
    it.receiver.responder = accept
    await it.follow(JOBS, "retry")
    await it.reach("done")


async def test_documented_commands_cancel_pending_and_unrouted_jobs(it):
    await it.type("relay pause billing")
    await it.insert()
    await it.insert(topic="order.shipped")
    await it.follow(JOBS, "cancel")
    await it.reach("discarded", "discarded")


async def test_documented_commands_list_and_cancel_a_timer(it):
    await it.connection.execute("SELECT outbox.schedule('order.reminder', 'order-42', now() + '3 d', '{}')")
    listed, cancelled = await it.follow(JOBS, "timers")
    assert ("order-42" in listed, cancelled) == (True, "1 matched: 1 cancelled\n")


async def test_documented_commands_route_an_unrouted_job_to_a_new_subscription(it):
    await it.insert(topic="order.shipped")
    await it.reach("unrouted")
    it.configure({"topics": ["order.*"]})
    await it.follow(JOBS, "route")
    await it.reach("done")


async def test_documented_commands_replay_and_erase_a_delivered_job(it):
    await it.insert("customer-42")
    await it.reach("done")
    await it.follow(REPLAY, "replay")
    first, second = await it.receiver.wait_for(2)
    assert (second.key, second.headers["Relay-Redrive"]) == (first.key, "true")
    await it.reach("done")
    await it.follow(JOBS, "erase")
    assert await rows(it.connection, "SELECT status, entity_key FROM outbox.job") == [("discarded", None)]


async def test_documented_commands_explain_discard_and_redrive_dead_letters(it):
    refused = await it.insert("order-42", -1), await it.insert("order-43", -1)
    await it.insert("order-42")
    await it.fail(*refused, attempts=12)
    await it.reach("dead", "dead", "blocked")
    assert ["422 Unprocessable" in each for each in await it.follow(DEAD, "why")] == [True] * 3
    await it.follow(DEAD, "discard")
    await it.reach("discarded", "dead", "done")
    it.receiver.responder = accept
    await it.follow(DEAD, "redrive")
    await it.reach("discarded", "done", "done")
