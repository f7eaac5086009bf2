"""A `relay.*` event whose request cannot be built does not block later events."""

import json

import pytest

from tests.support.modes import modes
from tests.support.queries import rows, until

WRITE_EVENT = "SELECT outbox.write_event(%s, 'shop', %s)"
JOBS = "SELECT topic, status FROM outbox.job ORDER BY id"
IS_IDLE = "SELECT NOT EXISTS (SELECT FROM outbox.job WHERE status IN ('pending', 'running'))"


async def start_with_a_delay_and_a_dead_letter(mode, connection, entry):
    await mode.configure("chat", topics=["relay.job.*"], requests={"relay.job.*": entry})
    await mode.installation.succeed("sync")
    await connection.execute(WRITE_EVENT, ["job.delayed", '{"subject": "shop"}'])
    await connection.execute(WRITE_EVENT, ["job.dead", '{"count": 1}'])
    await mode.start()
    await until(connection, IS_IDLE)


@modes("single", without=["endpoint"])
async def test_unbuildable_event_becomes_a_dead_letter_and_the_next_event_is_delivered(mode, connection, receiver):
    await start_with_a_delay_and_a_dead_letter(mode, connection, {"body": {"text": "{$.data.count} dead"}})
    assert await rows(connection, JOBS) == [("relay.job.delayed", "dead"), ("relay.job.dead", "done")]
    assert [json.loads(each.body) for each in receiver.arrivals] == [{"text": "1 dead"}]
    listed = json.loads(await mode.installation.succeed("dead", "list", "--json", *mode.option))
    assert (listed["topic"], listed["holds_lane"]) == ("relay.job.delayed", False)


@pytest.mark.slow
@modes("single", without=["endpoint", "run"])
async def test_redrive_unblocks_events_behind_a_dead_letter_from_an_older_release(mode, connection):
    await mode.configure("chat", requests={"relay.job.*": {"body": {"text": "{$.data.count} dead"}}})
    await mode.installation.succeed("sync")
    [blocker] = await mode.insert("chat", topic="relay.job.delayed", entity_key="shop", payload="{}")
    await mode.insert("chat", topic="relay.job.dead", entity_key="shop", payload='{"data": {"count": 1}}')
    await connection.execute(
        "UPDATE outbox.job SET status = 'dead', attempts = 1, claims = 1, finished_at = now() WHERE id = %s", [blocker]
    )
    await mode.start()
    await until(connection, IS_IDLE)
    await mode.installation.succeed("dead", "redrive", "--topic", "relay.*", "--yes", *mode.option)
    await until(connection, IS_IDLE)
    assert await rows(connection, "SELECT status FROM outbox.job ORDER BY id") == [("dead",), ("done",)]
