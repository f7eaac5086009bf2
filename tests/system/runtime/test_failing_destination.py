"""A destination that keeps failing triggers a `relay.destination.failing` event, and a pause after `pause_after_s`."""

import json

import pytest

from tests.support.installation import Installation
from tests.support.modes import Mode
from tests.support.queries import Connection, until
from tests.support.receiver import Receiver, accept, status

JOB = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"
#: The delay between attempts is long enough for the database to fall asleep.
RETRY = {"base_s": 1, "cap_s": 1, "max_attempts": 1_000}


async def test_destination_that_fails_for_pause_after_s_is_paused_until_resumed(
    installation: Installation, connection: Connection, receiver: Receiver, mode: Mode
) -> None:
    receiver.responder = status(500)
    installation.heartbeat_s = 0.5
    installation.configure({"shop": {"url": receiver.url(), "retry": RETRY, "pause_after_s": 0.5}})
    await installation.succeed("sync")
    await connection.execute(JOB)
    replica = await installation.start()
    paused = await replica.event("destination_paused", destination="shop")
    assert paused["why"].startswith("no delivery since")
    await mode.wait_until_asleep()

    receiver.responder = accept
    await installation.succeed("resume", "shop")
    await until(connection, "SELECT status = 'done' FROM outbox.job")


@pytest.mark.long
async def test_lasting_outage_emits_a_failing_event_and_then_a_recovered_event(
    installation: Installation, connection: Connection, receiver: Receiver, mode: Mode
) -> None:
    async with Receiver() as ops:
        receiver.responder = status(500)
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

        receiver.responder = accept

        events = [json.loads(each.body) for each in await ops.wait_for(2)]
    assert [(each["type"], each["destination"]) for each in events] == [
        ("relay.destination.failing", "shop"),
        ("relay.destination.recovered", "shop"),
    ]
