"""Producers that keep running during a rollout, and a check that all their committed jobs are delivered."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

import psycopg

from tests.support.installation import Event, Replica
from tests.support.receiver import Receiver

PRODUCERS, ENTITIES = 3, 8
INSERT = """
INSERT INTO outbox.job (topic, destination, entity_key, idempotency_key, payload)
VALUES ('order.paid', 'shop', %s, %s, '{}')
"""


class Load:
    """Producers that each use their own entities, so that each entity's job ids are in commit order."""

    def __init__(self, dsn: str, receiver: Receiver) -> None:
        self.committed: list[str] = []
        self._dsn = dsn
        self._receiver = receiver
        self._stopping = False

    async def produce(self, name: int) -> None:
        """Inserts one job per transaction until `stop` is called."""
        async with await psycopg.AsyncConnection.connect(self._dsn, autocommit=True) as connection:
            number = 0
            while not self._stopping:
                key = f"{name}-{number}"
                await connection.execute(INSERT, (f"entity-{name}-{number % ENTITIES}", key))
                self.committed.append(key)
                number += 1
                await asyncio.sleep(0.01)

    def stop(self) -> None:
        """Stops the producers."""
        self._stopping = True

    async def goes_on(self, jobs: int = 100) -> None:
        """Waits until the receiver has responded to `jobs` more requests."""
        before = len(self._receiver.completed)
        await self._receiver.wait_for(before + jobs)

    async def delivered(self) -> None:
        """Waits until the receiver has responded to every committed job."""
        wanted = set(self.committed)
        await self._receiver.wait_until(lambda arrivals: wanted <= {each.key for each in arrivals}, timeout_s=60)


@asynccontextmanager
async def start_load(dsn: str, receiver: Receiver) -> AsyncIterator[Load]:
    """Runs the producers while the context is open. On exit, waits until all committed jobs are delivered."""
    load = Load(dsn, receiver)
    async with asyncio.TaskGroup() as group:
        for name in range(PRODUCERS):
            group.create_task(load.produce(name))
        try:
            yield load
        finally:
            load.stop()
    await load.delivered()


def logged_problems(replicas: Iterable[Replica]) -> list[Event]:
    """Returns the warnings and errors that the replicas logged, including those about expired leases."""
    return [event for replica in replicas for event in replica.events if event["level"] in {"warning", "error"}]
