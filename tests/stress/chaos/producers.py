"""Producers for the chaos run. They lock the entity's row before inserting for some entities, but not for others."""

import asyncio
import contextlib
import json
import random
from collections.abc import Callable

import psycopg
from psycopg import AsyncConnection

from tests.stress.chaos.database_tags import database_tag
from tests.support.history import rules
from tests.support.moves import MOVE_OWN_SQL

LOCKED_ENTITIES = [f"locked-{n}" for n in range(30)]
UNLOCKED_ENTITIES = [f"loose-{n}" for n in range(8)]

LOCK = b"SELECT key FROM chaos.entity WHERE key = %s FOR UPDATE"
INSERT = b"INSERT INTO outbox.job (topic, entity_key, payload, priority) VALUES ('event', %s, %s::json, %s)"


class Producer:
    """Runs random transactions until `stopping` is set. If the connection fails, reconnects and skips that transaction.

    Payloads contain the tag of `database`. `rest_s` is added to the pause after each transaction.
    """

    def __init__(self, dsn: str, seed: str, *, database: str = "", rest_s: float = 0.0) -> None:
        self.committed = 0
        self.rolled_back = 0
        self.stopping = False
        #: While this is set, the producer starts no transactions.
        self.is_idle = False
        self.on_commit: Callable[[], None] = lambda: None
        self._dsn = dsn
        self._database = database
        self._rest_s = rest_s
        self._rng = random.Random(seed)

    async def run(self) -> None:
        """Inserts jobs until `stopping` is set."""
        while not self.stopping:
            with contextlib.suppress(psycopg.Error, OSError):
                async with await AsyncConnection.connect(self._dsn, connect_timeout=5) as connection:
                    while not self.stopping:
                        await (asyncio.sleep(0.1) if self.is_idle else self._transaction(connection))
            await asyncio.sleep(self._rest_s + 0.1)

    async def _insert(self, connection: AsyncConnection) -> None:
        rng = self._rng
        kind = rng.random()
        entity = rng.choice(LOCKED_ENTITIES) if kind < 0.6 else rng.choice(UNLOCKED_ENTITIES) if kind < 0.85 else None
        async with connection.cursor() as cursor:
            if entity in LOCKED_ENTITIES:
                await cursor.execute(LOCK, (entity,))
            for _ in range(rng.choice((1, 1, 1, 2, 3))):
                payload = {
                    "poison": rng.random() < 0.01,
                    "pad": "ü" * rng.randrange(40),
                    "of": database_tag(self._database),
                }
                body = json.dumps(payload, ensure_ascii=False)
                await cursor.execute(INSERT, (entity, body, rng.choice((0, 1, 1, 1, 3))))

    async def _transaction(self, connection: AsyncConnection) -> None:
        rng = self._rng
        await self._insert(connection)
        # Delay some commits, so that job ids and commits can be in different orders.
        await asyncio.sleep(rng.choice((0.0, 0.0, 0.005, 0.02, 0.3)))
        if rng.random() < 0.2:
            await connection.execute(MOVE_OWN_SQL)
        if rng.random() < 0.07:
            await connection.rollback()
            self.rolled_back += 1
        else:
            await connection.commit()
            self.committed += 1
            self.on_commit()
        await asyncio.sleep(self._rest_s + rng.uniform(0.0, 0.05))


class RulesProducer(Producer):
    """Inserts jobs for the destination that has discard rules."""

    async def _insert(self, connection: AsyncConnection) -> None:
        await rules.insert(connection, self._rng)
