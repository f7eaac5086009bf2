"""The producer of the tenants demo: adds an endpoint for each customer, and inserts jobs for those tenants."""

import json
import random
import time
import uuid
from collections import Counter

from relay.demo.endpoints import catalog
from relay.demo.endpoints.report import CATALOG, CUSTOMERS, INTERNAL_TOPIC, Counters, Event
from relay.demo.producer import Connection

# The number of orders per customer. All customers use the same entity keys.
ORDERS = 10
INTERNAL_FRACTION = 0.1

ROLE = "CREATE ROLE shop IN ROLE outbox_producer, outbox_endpoints; SET ROLE shop"
ADD = "SELECT outbox.add_endpoint(%s, %s, '{*}', secret => %s)"
INSERT = "INSERT INTO outbox.job (tenant, topic, entity_key, idempotency_key, payload) VALUES (%s, %s, %s, %s, %s)"


class Shop:
    """The demo's application. It uses a single connection, so its job ids are in commit order."""

    def __init__(self, connection: Connection, counters: Counters) -> None:
        self._connection = connection
        self._counters = counters
        #: The name of each customer's endpoint.
        self.endpoints: dict[str, str] = {}
        self._rng = random.Random()
        self._versions = Counter[tuple[str, int]]()

    async def set_up(self, url: str, secrets: dict[str, str]) -> None:
        """Switches to a role that can only insert jobs and manage endpoints, then adds an endpoint per customer."""
        await self._connection.execute(ROLE.encode())
        for customer, secret in secrets.items():
            added = await self._connection.execute(ADD.encode(), [customer, url + customer, secret])
            [(self.endpoints[customer],)] = await added.fetchall()

    async def change_orders(self) -> None:
        """Commits a job for each customer, and occasionally an internal job that no customer may receive."""
        for customer in CUSTOMERS:
            order, key = self._rng.randint(1, ORDERS), uuid.uuid4().hex
            self._versions[customer, order] += 1
            version = self._versions[customer, order]
            # Record the job first, because its request can arrive before the INSERT returns.
            self._counters.record_commit(key, Event(customer, order, version, time.time()))
            await self._insert(customer, CATALOG[(version - 1) % len(CATALOG)], order, key)
            if self._rng.random() < INTERNAL_FRACTION:
                await self._insert(customer, INTERNAL_TOPIC, order, uuid.uuid4().hex)

    async def _insert(self, customer: str, topic: str, order: int, key: str) -> None:
        payload = json.dumps(catalog.payload(topic, order))
        await self._connection.execute(INSERT.encode(), [customer, topic, f"order-{order}", key, payload])
