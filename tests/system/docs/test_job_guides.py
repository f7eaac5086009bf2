"""The commands in the job, dead letter and replay guides work as documented, with default settings."""

import pytest

from tests.support.queries import rows
from tests.support.receiver import accept
from tests.system.docs.operator_session import create_session, reject_negative

JOBS = "docs/operate/jobs.md"
DEAD = "docs/operate/dead-letters.md"
REPLAY = "docs/operate/replay.md"


@pytest.fixture
async def session(installation, connection, receiver):
    found = await create_session(installation, connection, receiver)
    receiver.responder = reject_negative(422)
    await found.start()
    return found


async def test_documented_commands_find_a_failing_job_and_retry_it(session):
    await session.fail(await session.insert("orders:42", -1))
    listed, shown = await session.follow(JOBS, "find")
    assert ("4711" in listed, "422 Unprocessable" in shown) == (True, True)
    session.receiver.responder = accept
    await session.follow(JOBS, "retry")
    await session.reach("done")


async def test_documented_commands_cancel_pending_and_unrouted_jobs(session):
    await session.type("relay pause billing")
    await session.insert()
    await session.insert(topic="order.shipped")
    await session.follow(JOBS, "cancel")
    await session.reach("discarded", "discarded")


async def test_documented_commands_list_and_cancel_a_timer(session):
    await session.connection.execute("SELECT outbox.schedule('order.reminder', 'orders:42', now() + '3 d', '{}')")
    listed, cancelled = await session.follow(JOBS, "timers")
    assert ("orders:42" in listed, cancelled) == (True, "1 matched: 1 cancelled\n")


async def test_documented_commands_route_an_unrouted_job_to_a_new_subscription(session):
    await session.insert(topic="order.shipped")
    await session.reach("unrouted")
    session.configure({"topics": ["order.*"]})
    await session.follow(JOBS, "route")
    await session.reach("done")


@pytest.mark.long
async def test_documented_commands_replay_and_erase_a_delivered_job(session):
    await session.insert("customers:42")
    await session.reach("done")
    await session.follow(REPLAY, "replay")
    first, second = await session.receiver.wait_for(2)
    assert (second.key, second.headers["Relay-Redrive"]) == (first.key, "true")
    await session.reach("done")
    await session.follow(JOBS, "erase")
    assert await rows(session.connection, "SELECT status, entity_key FROM outbox.job") == [("discarded", None)]


@pytest.mark.long
async def test_documented_commands_explain_discard_and_redrive_dead_letters(session):
    refused = await session.insert("orders:42", -1), await session.insert("orders:43", -1)
    await session.insert("orders:42")
    await session.fail(*refused, attempts=12)
    await session.reach("dead", "dead", "blocked")
    assert ["422 Unprocessable" in each for each in await session.follow(DEAD, "why")] == [True] * 3
    await session.follow(DEAD, "discard")
    await session.reach("discarded", "dead", "done")
    session.receiver.responder = accept
    await session.follow(DEAD, "redrive")
    await session.reach("discarded", "done", "done")
