"""A destination that has no delivery for a while causes an event, and after `pause_after_s` a pause."""

import json

import pytest

from tests.support.installation import Installation
from tests.support.modes import Mode
from tests.support.queries import Connection, until
from tests.support.receiver import Receiver, accept, status

JOB = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"
#: A database can sleep between two attempts.
RETRY = {"base_s": 1, "cap_s": 1, "max_attempts": 1_000}


async def test_a_destination_that_fails_for_pause_after_s_is_paused_until_resume(
    installation: Installation, connection: Connection, receiver: Receiver, mode: Mode
) -> None:
    receiver.answer = status(500)
    installation.heartbeat_s = 0.5
    installation.configure({"shop": {"url": receiver.url(), "retry": RETRY, "pause_after_s": 0.5}})
    await installation.succeed("sync")
    await connection.execute(JOB)
    replica = await installation.start()
    paused = await replica.event("destination_paused", destination="shop")
    assert paused["why"].startswith("no delivery since")
    await mode.wait_until_asleep()

    receiver.answer = accept
    await installation.succeed("resume", "shop")
    await until(connection, "SELECT status = 'done' FROM outbox.job")


@pytest.mark.long
async def test_an_outage_causes_one_event_when_it_has_lasted_and_one_when_it_ends(
    installation: Installation, connection: Connection, receiver: Receiver, mode: Mode
) -> None:
    async with Receiver() as ops:
        receiver.answer = status(500)
        installation.configure(
            {
                "shop": {"url": receiver.url(), "retry": RETRY, "failing_after_s": 0.5},
                "ops": {"url": ops.url(), "topics": ["relay.destination.*"]},
            }
        )
        await installation.succeed("sync")
        await connection.execute(JOB)
        await installation.start()
        await ops.wait_for(1)
        await mode.wait_until_asleep()

        receiver.answer = accept

        events = [json.loads(each.body) for each in await ops.wait_for(2)]
    assert [(each["type"], each["destination"]) for each in events] == [
        ("relay.destination.failing", "shop"),
        ("relay.destination.recovered", "shop"),
    ]
