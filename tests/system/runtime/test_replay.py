"""`relay replay` on a running installation."""

import json

from tests.support.installation import Installation
from tests.support.moves import move_jobs
from tests.support.queries import Connection, until
from tests.support.receiver import Receiver


async def test_replay_sends_delivered_jobs_once_more(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    await installation.start()
    insert = b"INSERT INTO outbox.job (destination, topic, entity_key, payload) SELECT 'shop', 't', 'e', '{}' FROM "
    async with connection.transaction():
        inserted = await (await connection.execute(insert + b"generate_series(1, 3) RETURNING id")).fetchall()
        [(second,), (third,), (first,)] = inserted
        positions = [first, *await move_jobs(connection, second, third)]
    await until(connection, "SELECT count(*) = 3 FROM outbox.job WHERE status = 'done'")
    counted = await installation.command("replay", "--destination", "shop", "--dry-run")
    assert counted.output.startswith("3 jobs of 1 entity would be sent to shop again, delivered from ")
    started = await installation.command("replay", "--destination", "shop", "--why", "it was restored", "--yes")
    assert started.output.startswith("replay 1 to shop is ")
    again = (await receiver.wait_until(lambda arrivals: len(arrivals) >= 6))[3:]
    assert [(each.sequence, each.headers.get("Relay-Redrive")) for each in again] == [(n, "true") for n in positions]
    await until(connection, "SELECT ended_at IS NOT NULL FROM outbox.replay")
    [shown] = (await installation.command("replay", "list", "--json")).output.splitlines()
    expected = {"id": 1, "destination": "shop", "why": "it was restored", "state": "done", "jobs": 3, "delivered": 3}
    assert json.loads(shown).items() >= expected.items()
    stopped = await installation.command("replay", "stop", "1")
    assert (stopped.code, stopped.error) == (5, "relay: replay 1 is already done\n")
