"""The scenario in which several writers use a documented ORM example to change the same orders concurrently."""

import asyncio
import json
from collections.abc import Callable

from tests.support.installation import Installation
from tests.support.queries import Connection, rows, until
from tests.support.receiver import Receiver

WRITERS = 4
ORDERS = 50


async def assert_events_follow_commits(
    installation: Installation, connection: Connection, receiver: Receiver, write: Callable[[], object]
) -> None:
    """Runs `write` alongside a replica, and asserts that each order's last event agrees with its row.

    In `write`, each of the WRITERS must give the orders 1 to ORDERS a status of its own, and send it as an event.
    """
    installation.configure({"billing": {"url": receiver.url(), "topics": ["order.*"]}})
    await installation.succeed("sync")
    await installation.start()
    await connection.execute("CREATE TABLE orders (id bigint PRIMARY KEY, status text NOT NULL)")
    try:
        await connection.execute("INSERT INTO orders SELECT generate_series(1, %s::integer), 'new'", [ORDERS])
        await asyncio.to_thread(write)
        statuses = dict(await rows(connection, "SELECT 'orders:' || id, status FROM orders"))
    finally:
        await connection.execute("DROP TABLE orders")
    await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job")

    assert len(receiver.arrivals) == WRITERS * ORDERS
    last = {each.headers["Relay-Entity-Key"]: json.loads(each.body)["status"] for each in receiver.arrivals}
    outdated = [entity for entity, status in statuses.items() if last[entity] != status]
    assert not outdated, f"the last event contradicts the row for {len(outdated)} of {ORDERS} orders"
    for entity in statuses:
        sequences = [each.sequence for each in receiver.arrivals if each.headers["Relay-Entity-Key"] == entity]
        assert sequences == sorted(sequences)
