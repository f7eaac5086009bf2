"""The soak test's shop application. Each session writes a row and a job in about one transaction per second."""

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator

import psycopg
from psycopg import AsyncConnection

from tests.stress.chaos.producers import Producer
from tests.stress.soak.phases import BAD_TOPIC, PEAK_LOAD, TENANTS

_TOPICS = {"order.changed": 7, BAD_TOPIC: 1, "cart.viewed": 2}
# Each order receives events for about a minute, and is then replaced by a new order.
_OPEN_ORDERS, _ORDERS_PER_S = 60, 1
_SAMPLED = 0.05
_LOCK = b"INSERT INTO shop.entity AS e VALUES (%s) ON CONFLICT (key) DO UPDATE SET version = e.version + 1"
_INSERT = b"INSERT INTO outbox.job (topic, tenant, entity_key, payload, traceparent) VALUES (%s, %s, %s, %s::json, %s)"


class _Session(Producer):
    """An application session. Like every `Producer`, it rolls back some transactions and commits some late."""

    def __init__(self, dsn: str, seed: str) -> None:
        super().__init__(dsn, seed, rest_s=0.9)
        self.is_idle = True
        self.failures = 0
        self._began_s = time.monotonic()

    async def _transaction(self, connection: AsyncConnection) -> None:
        # Debian's PgBouncer version does not support prepared statements.
        connection.prepare_threshold = None
        try:
            await super()._transaction(connection)
        except psycopg.Error:
            self.failures += 1
            raise

    async def _insert(self, connection: AsyncConnection) -> None:
        rng = self._rng
        [topic] = rng.choices(list(_TOPICS), list(_TOPICS.values()))
        number = int(_ORDERS_PER_S * (time.monotonic() - self._began_s)) + rng.randrange(_OPEN_ORDERS)
        tenant = TENANTS[number // 2 % len(TENANTS)] if number % 2 else None
        entity = None if topic == "cart.viewed" else f"{topic.partition('.')[0]}-{number}"
        if entity:
            await connection.execute(_LOCK, (entity,))
        payload = json.dumps(
            {"number": number, "note": "ü" * rng.randrange(200), "dice": rng.random()}, ensure_ascii=False
        )
        context = f"00-{rng.randbytes(16).hex()}-{rng.randbytes(8).hex()}-0{int(rng.random() < _SAMPLED)}"
        await connection.execute(_INSERT, (topic, tenant, entity, payload, context))


class Application:
    """The application, with enough sessions for the peak load at one transaction per second each."""

    def __init__(self, dsn: str, seed: int) -> None:
        self.dsn = dsn
        self._sessions = [_Session(dsn, f"{seed}-{number}") for number in range(PEAK_LOAD)]

    @property
    def failures(self) -> int:
        """The number of transactions that failed with an error."""
        return sum(each.failures for each in self._sessions)

    def set_load(self, per_s: int) -> None:
        """Activates `per_s` sessions, which gives about that many transactions per second."""
        for number, each in enumerate(self._sessions):
            each.is_idle = number >= per_s

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Runs the sessions while the context is open. On exit, lets them finish their current transactions."""
        tasks = [asyncio.create_task(each.run()) for each in self._sessions]
        try:
            yield
        finally:
            for each in self._sessions:
                each.stopping = True
            await asyncio.wait(tasks, timeout=10)
            for task in tasks:
                task.cancel()
        await asyncio.gather(*tasks)
