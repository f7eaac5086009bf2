"""A simulated application with one connection per way of writing to the outbox, and one that sends its own NOTIFYs."""

import asyncio
import random
import time
from collections import defaultdict
from collections.abc import Mapping
from typing import LiteralString

from psycopg import AsyncConnection

#: The application's role, which is also the first word of its sessions' `application_name`.
SHOP = "shop"
ORDERS = 1_000
_PER_S = 12

_ORDER = "UPDATE orders SET version = version + 1 WHERE id = %(order)s"
#: The statements of each producer's transaction. They use the entities that the relay is working on.
PRODUCERS: Mapping[str, tuple[LiteralString, ...]] = {
    "topic": (
        _ORDER,
        "INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('order.paid', 'order-' || %(order)s, '{}')",
    ),
    "destination": (
        _ORDER,
        """INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, expires_at, payload)
           VALUES ('billing', 'order.paid', 'order-' || %(order)s, 'key-' || %(order)s, now() + '1 s', '{}')
               ON CONFLICT DO NOTHING""",
    ),
    "once": (
        _ORDER,
        """WITH first_time AS (
               INSERT INTO enqueued_event VALUES ('key-' || %(order)s) ON CONFLICT DO NOTHING RETURNING key)
           INSERT INTO outbox.job (topic, entity_key, idempotency_key, payload)
           SELECT 'order.paid', 'order-' || %(order)s, key, '{}' FROM first_time""",
    ),
    "ordered": ("SELECT outbox.enqueue_ordered('order.paid', 'order-' || %(order)s, '{}')",),
    "captured": ("UPDATE product SET stock = stock + 1 WHERE id = ANY (%(products)s)",),
    "tenant": (
        _ORDER,
        """INSERT INTO outbox.job (tenant, topic, entity_key, payload)
           VALUES ('tenant-' || %(order)s %% 10, 'order.paid', 'order-' || %(order)s, '{}')""",
    ),
    "endpoint": (
        """SELECT outbox.change_endpoint(tenant, name, description => %(order)s::text)
             FROM outbox.endpoint WHERE tenant = 'tenant-1'""",
    ),
    "notify": (_ORDER, "NOTIFY cache"),
}


class Producers:
    """Runs all producers. Each commits at random times, at a rate low enough that the idle flag stays set."""

    def __init__(self, dsn: str, products: int) -> None:
        self._dsn = dsn
        self._products = products
        self._stopped = False
        #: How long the transactions of each producer took.
        self.took_ms: defaultdict[str, list[float]] = defaultdict(list)

    async def run(self) -> None:
        """Runs the producers until `stop` is called. Raises the error if a transaction fails."""
        async with asyncio.TaskGroup() as group:
            for name in PRODUCERS:
                group.create_task(self._produce(name))

    def stop(self) -> None:
        """Ends `run` after the current transactions."""
        self._stopped = True

    async def _produce(self, name: str) -> None:
        rng = random.Random(name)
        async with await AsyncConnection.connect(self._dsn, user=SHOP, application_name=f"{SHOP} {name}") as connection:
            while not self._stopped:
                values = {"order": rng.randrange(ORDERS), "products": rng.sample(range(self._products), 5)}
                began_s = time.monotonic()
                for statement in PRODUCERS[name]:
                    await connection.execute(statement, values)
                await connection.commit()
                self.took_ms[name].append(1000 * (time.monotonic() - began_s))
                await asyncio.sleep(rng.expovariate(_PER_S))
