"""The demo's producer: a shop that updates orders and inserts a job in the same transaction."""

import asyncio
import json
import random
import time
import uuid

import psycopg
from psycopg.rows import TupleRow

from relay.demo.report import POISONED_DESTINATION, Counters, Event

ORDERS = 300
WRITERS = 4
EVENTS_PER_S = 120
ROLLBACK_FRACTION = 0.05
POISONED_ORDER = 7
POISONED_FRACTION = 0.01
STEPS = ("order.created", "order.paid", "order.shipped")

Connection = psycopg.AsyncConnection[TupleRow]

SHOP = """
CREATE ROLE shop LOGIN IN ROLE outbox_producer;
CREATE SCHEMA shop AUTHORIZATION shop;
SET ROLE shop;
CREATE TABLE shop.orders (id bigint PRIMARY KEY, version integer NOT NULL, status text NOT NULL);
INSERT INTO shop.orders SELECT n, 0, 'new' FROM generate_series(1, {orders}) AS n;
RESET ROLE;
"""


class RolledBackError(Exception):
    """Raised to roll back a transaction on purpose. Neither the order update nor its job may become visible."""


async def create_shop(dsn: str) -> None:
    """Creates the shop's table and its role, which may only insert jobs."""
    async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as connection:
        await connection.execute(SHOP.format(orders=ORDERS).encode())


class Producer:
    """Updates orders until `deadline_s` (monotonic time), and records the committed events in `counters`."""

    def __init__(self, dsn: str, counters: Counters, deadline_s: float) -> None:
        self._dsn = dsn
        self._counters = counters
        self._deadline_s = deadline_s
        self._rng = random.Random()

    async def run(self) -> None:
        """Inserts the poison job, which always fails, then runs concurrent writers that compete for the same orders."""
        async with await self._connect() as connection:
            await self._change_order(connection, POISONED_ORDER)
        async with asyncio.TaskGroup() as writers:
            for _ in range(WRITERS):
                writers.create_task(self._write())

    async def _write(self) -> None:
        async with await self._connect() as connection:
            due_s = time.monotonic()
            while due_s < self._deadline_s:
                poisoned = self._rng.random() < POISONED_FRACTION
                await self._change_order(connection, POISONED_ORDER if poisoned else self._rng.randint(1, ORDERS))
                due_s += self._rng.expovariate(EVENTS_PER_S / WRITERS)
                await asyncio.sleep(due_s - time.monotonic())

    async def _connect(self) -> Connection:
        return await psycopg.AsyncConnection.connect(self._dsn, user="shop", autocommit=True)

    async def _change_order(self, connection: Connection, order: int) -> None:
        key = uuid.uuid4().hex
        try:
            async with connection.transaction():
                topic, poisoned = await self._advance_order(connection, order, key)
                if not poisoned and self._rng.random() < ROLLBACK_FRACTION:
                    raise RolledBackError
                event = Event(key, topic, time.time(), poisoned)
        except RolledBackError:
            self._counters.rolled_back += 1
        else:
            self._counters.record_commit(event)

    async def _advance_order(self, connection: Connection, order: int, key: str) -> tuple[str, bool]:
        """Advances an order's status and inserts its job. The row lock keeps each order's job ids in commit order."""
        cursor = await connection.execute("SELECT version FROM shop.orders WHERE id = %s FOR UPDATE", [order])
        row = await cursor.fetchone()
        version = int(row[0]) if row else 0
        poisoned = order == POISONED_ORDER and version == 0
        topic = STEPS[version % len(STEPS)]
        await connection.execute(
            "UPDATE shop.orders SET version = version + 1, status = %s WHERE id = %s", [topic, order]
        )
        payload = {"order_id": order, "version": version, "poison": poisoned}
        await connection.execute(
            "INSERT INTO outbox.job (destination, topic, entity_key, idempotency_key, payload)"
            " VALUES (%s, %s, %s, %s, %s::json)",
            [POISONED_DESTINATION if poisoned else None, topic, f"order-{order}", key, json.dumps(payload)],
        )
        return topic, poisoned
